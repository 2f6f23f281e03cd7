//! Chooses the columns of a CSV file, by their titles and by the form of their values.

use std::borrow::Cow;

use super::records::Cells;
use super::sample::{Form, Sample};
use super::title::{Meaning, Purpose, Title};
use crate::error::quote;
use crate::fields;

/// The places of the known columns.
#[derive(Clone, Default)]
pub(super) struct Columns {
    pub(super) sequence: Option<Column>,
    pub(super) sent: Option<Column>,
    /// The date, if `sent` has only the time of day.
    date: Option<usize>,
    pub(super) received: Option<Column>,
    pub(super) round_trip: Option<Column>,
    pub(super) timeout: Option<Column>,
    keys: Vec<usize>,
    pub(super) statuses: Vec<(usize, Meaning)>,
    pub(super) unused: Vec<usize>,
    /// Whether `round_trip` is a mean.
    has_means: bool,
    /// Whether the form of its values has chosen `sent`.
    pub(super) is_sent_inferred: bool,
    /// Whether a key is an address, which a failed request can lack.
    pub(super) has_address_key: bool,
    /// Whether the dates begin with their day or their month.
    pub(super) needs_order: bool,
    /// What was assumed about the header, as sentences.
    pub(super) notes: Vec<String>,
}

#[derive(Clone, Copy)]
pub(super) struct Column {
    pub(super) place: usize,
    /// In microseconds; `None` if the name has no unit.
    pub(super) unit: Option<f64>,
}

/// A column before the choice.
struct Candidate<'a> {
    column: Column,
    text: &'a str,
    title: Title,
    sample: &'a Sample,
}

impl Columns {
    /// `infers_time` allows a column with an unknown title to give the times of sending.
    pub(super) fn of(
        titles: &[String],
        samples: &[Sample],
        infers_time: bool,
    ) -> Result<Self, String> {
        let mut rest = Vec::new();
        for (place, (text, sample)) in titles.iter().zip(samples).enumerate() {
            let mut title = Title::of(text);
            // `sent` and `received` can also count the pings of a row.
            if title.unit.is_none() && sample.is_count_or_flag() {
                if title.purpose == Purpose::Received {
                    title.purpose = Purpose::Status(Meaning::Success);
                } else if text.eq_ignore_ascii_case("sent") {
                    title.purpose = Purpose::Unknown;
                }
            }
            rest.push(Candidate {
                column: Column { place, unit: title.unit },
                text,
                title,
                sample,
            });
        }
        let mut columns = Columns::default();
        let mut named =
            |purpose| take_only(&mut rest, |candidate| candidate.title.purpose == purpose);
        columns.sequence = named(Purpose::Sequence)?.map(|candidate| candidate.column);
        if columns.sequence.is_none() {
            columns.sequence = named(Purpose::Counter)?.map(|candidate| candidate.column);
        }
        columns.received = named(Purpose::Received)?.map(|candidate| candidate.column);
        columns.timeout = named(Purpose::Timeout)?.map(|candidate| candidate.column);
        columns.choose_round_trip(&mut rest, titles)?;
        columns.choose_sent(&mut rest, infers_time)?;
        if columns.round_trip.or(columns.sent).or(columns.sequence).is_none() {
            return Err(
                "arrivals alone show no losses: add a column sequence or sent_ms".to_owned()
            );
        }
        columns.choose_keys(&mut rest);
        let mut unused = Vec::new();
        for Candidate { column, text, title, .. } in rest {
            if let Purpose::Status(meaning) = title.purpose {
                columns.statuses.push((column.place, meaning));
            } else {
                columns.unused.push(column.place);
                unused.extend((!text.is_empty() && unused.len() < 10).then(|| quote(text)));
            }
        }
        if !unused.is_empty() {
            columns.notes.push(format!("These columns are not used: {}.", unused.join(", ")));
        }
        Ok(columns)
    }

    /// Whether the rows are pings: their arrival follows from their round trip.
    pub(super) fn are_echoes(&self) -> bool {
        self.received.is_none() || (self.sent.is_none() && self.round_trip.is_some())
    }

    /// Writes the name of the link of a row. Names sort by part, and then by their keys.
    pub(super) fn write_key(&self, record: &Cells<'_>, key: &mut String) {
        key.clear();
        key.extend((record.part as u32).to_be_bytes().map(char::from));
        for place in &self.keys {
            // As in DNS, the case and a final dot do not matter.
            let name = record.cell(*place).trim_end_matches('.');
            key.extend(name.chars().map(|character| character.to_ascii_lowercase()));
            key.push('\0');
        }
    }

    /// Whether a row leaves one of its keys empty, as a request without a reply can.
    pub(super) fn lacks_key(&self, record: &Cells<'_>) -> bool {
        self.keys.iter().any(|place| record.cell(*place).is_empty())
    }

    /// The time of sending, with its date.
    pub(super) fn sent_text<'a>(&self, record: &'a Cells<'_>) -> Option<Cow<'a, str>> {
        let time = record.cell(self.sent?.place);
        Some(self.date.map_or(time.into(), |date| format!("{} {time}", record.cell(date)).into()))
    }

    /// A time that could have a decimal comma or a separator of thousands.
    pub(super) fn ambiguous_time<'a>(&self, record: &'a Cells<'_>) -> Option<&'a str> {
        let columns = [self.sent, self.received, self.round_trip, self.timeout];
        let mut texts = columns.into_iter().flatten().map(|column| record.cell(column.place));
        texts.find(|text| fields::may_have_thousands(text.trim_end_matches([' ', 'm', 's']), ','))
    }

    /// Whether a row has the mean of several pings, of which some were lost.
    pub(super) fn has_partial_loss(&self, record: &Cells<'_>) -> bool {
        let is_partial = |(place, meaning): &(usize, Meaning)| {
            let share = fields::number(record.cell(*place).trim_end_matches([' ', '%']));
            *meaning == Meaning::LossShare
                && share.is_some_and(|share| share > 0.0 && share < 100.0)
        };
        self.has_means && self.statuses.iter().any(is_partial)
    }

    fn choose_round_trip(
        &mut self,
        rest: &mut Vec<Candidate<'_>>,
        titles: &[String],
    ) -> Result<(), String> {
        let mut found = take_only(rest, |candidate| candidate.title.purpose == Purpose::RoundTrip)?;
        if found.is_none() && self.received.is_none() {
            let chosen = infer_round_trip(rest)?.ok_or_else(|| no_round_trip(rest, titles))?;
            self.notes.push(format!("The column {} is read as round trips.", quote(chosen.text)));
            self.has_means = chosen.title.purpose == Purpose::Mean;
            let note = "Each row counts as one ping. A mean of several hides delays and losses.";
            self.notes.extend(self.has_means.then(|| note.to_owned()));
            found = Some(chosen);
        }
        let lacks_unit = |candidate: &Candidate<'_>| {
            candidate.title.unit.is_none() && candidate.sample.form != Form::Duration
        };
        if found.as_ref().is_some_and(lacks_unit) {
            self.notes.push("The round trips have no unit, and are read as ms.".to_owned());
        }
        self.round_trip = found.map(|candidate| candidate.column);
        Ok(())
    }

    fn choose_sent(&mut self, rest: &mut Vec<Candidate<'_>>, infers: bool) -> Result<(), String> {
        let is_named = |candidate: &Candidate<'_>, purpose| {
            candidate.title.purpose == purpose && candidate.sample.form != Form::Date
        };
        let mut found = take_only(rest, |candidate| is_named(candidate, Purpose::Sent))?;
        if found.is_none() {
            found = take_only(rest, |candidate| is_named(candidate, Purpose::Time))?;
        }
        if found.is_none() && infers && self.received.is_none() {
            found = take_first(rest, |candidate| match candidate.sample.form {
                Form::DateTime | Form::Clock => candidate.sample.varies,
                Form::UnixTime => candidate.sample.is_monotonic(),
                Form::Number if candidate.title.unit.is_none() => {
                    candidate.sample.has_serial_dates()
                }
                Form::Number => {
                    candidate.title.purpose == Purpose::Unknown && candidate.sample.is_monotonic()
                }
                _ => false,
            });
            let note = |candidate: &Candidate<'_>| {
                format!("The column {} gives the times.", quote(candidate.text))
            };
            self.notes.extend(found.as_ref().map(note));
            self.is_sent_inferred = found.is_some();
        }
        let Some(Candidate { column, sample, .. }) = found else { return Ok(()) };
        let has_unit = !self.is_sent_inferred || sample.form == Form::Number;
        self.sent = Some(Column { unit: if has_unit { column.unit } else { None }, ..column });
        self.needs_order = sample.needs_order();
        if sample.form == Form::Clock
            && let Some(date) = take_first(rest, |candidate| candidate.sample.form == Form::Date)
        {
            self.date = Some(date.column.place);
            self.needs_order = date.sample.needs_order();
        }
        Ok(())
    }

    fn choose_keys(&mut self, rest: &mut Vec<Candidate<'_>>) {
        let mut has_origin = false;
        let mut has_peer = false;
        while let Some(key) = take_first(rest, |candidate| candidate.title.purpose == Purpose::Key)
        {
            let is_origin = key.text.eq_ignore_ascii_case("from");
            has_origin |= is_origin;
            has_peer |= !is_origin;
            self.keys.push(key.column.place);
        }
        while let Some(key) =
            take_first(rest, |candidate| candidate.title.purpose == Purpose::Group)
        {
            self.keys.push(key.column.place);
            self.has_address_key = true;
        }
        for (purpose, is_known) in [(Purpose::Origin, has_origin), (Purpose::Peer, has_peer)] {
            // WMI begins the names of its own columns with two underscores.
            let is_key = |candidate: &Candidate<'_>| {
                candidate.title.purpose == purpose && !candidate.text.starts_with("__")
            };
            if !is_known && let Some(key) = take_first(rest, is_key) {
                self.keys.push(key.column.place);
                self.has_address_key = true;
            }
        }
    }
}

/// The column with the best signs of round trips. A clock or a counter is none.
fn infer_round_trip<'a>(rest: &mut Vec<Candidate<'a>>) -> Result<Option<Candidate<'a>>, String> {
    let signs: [fn(&Candidate<'_>) -> bool; 8] = [
        |candidate| candidate.title.purpose == Purpose::Response,
        |candidate| {
            matches!(candidate.title.purpose, Purpose::Ping | Purpose::Delay)
                && candidate.title.unit.is_some()
        },
        |candidate| candidate.title.is_short_time() && candidate.sample.form == Form::Number,
        |candidate| {
            !matches!(candidate.title.purpose, Purpose::Derived | Purpose::Mean)
                && candidate.sample.form == Form::Duration
        },
        |candidate| {
            candidate.title.purpose == Purpose::Ping && candidate.sample.form == Form::Number
        },
        |candidate| {
            candidate.title.purpose == Purpose::Time && candidate.sample.form == Form::Number
        },
        |candidate| {
            candidate.title.purpose == Purpose::Delay && candidate.sample.form == Form::Number
        },
        |candidate| candidate.title.purpose == Purpose::Mean,
    ];
    for (rank, has_sign) in signs.into_iter().enumerate() {
        let found = take_only(rest, |candidate| {
            has_sign(candidate) && (rank < 2 || !candidate.sample.is_monotonic())
        });
        if let Some(found) = found.map_err(|what| format!("{what}: name one of them rtt_ms"))? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

fn no_round_trip(rest: &[Candidate<'_>], titles: &[String]) -> String {
    let header = titles[..titles.len().min(20)].join(",");
    let what = format!(
        "{} is neither a line of ping, nor a CSV header with a column rtt_ms or received_ms",
        quote(&header)
    );
    if titles.iter().any(|title| Form::of(title) != Form::Other) {
        return format!("{what}. If it is a row, put a header such as time,host,rtt_ms before it");
    }
    if let Some(candidate) =
        rest.iter().find(|candidate| fields::is_among(candidate.text, &["value", "_value"]))
    {
        return format!(
            "{what}. If {} has only round trips, name it rtt_ms or rtt_s",
            quote(candidate.text)
        );
    }
    match rest
        .iter()
        .find(|candidate| candidate.title.purpose == Purpose::Derived && titles.len() > 1)
    {
        Some(candidate) => format!("{what}. {} is no time of a single ping", quote(candidate.text)),
        None => what,
    }
}

fn take_first<'a>(
    rest: &mut Vec<Candidate<'a>>,
    is_wanted: impl Fn(&Candidate<'_>) -> bool,
) -> Option<Candidate<'a>> {
    rest.iter().position(is_wanted).map(|place| rest.remove(place))
}

fn take_only<'a>(
    rest: &mut Vec<Candidate<'a>>,
    is_wanted: impl Fn(&Candidate<'_>) -> bool,
) -> Result<Option<Candidate<'a>>, String> {
    let Some(first) = take_first(rest, &is_wanted) else { return Ok(None) };
    match rest.iter().find(|candidate| is_wanted(candidate)) {
        Some(second) => {
            Err(format!("the column {} repeats {}", quote(second.text), quote(first.text)))
        }
        None => Ok(Some(first)),
    }
}
