//! A CSV file with one row for each heartbeat or ping.
//!
//! A sample of the first rows chooses the columns. A survey of all rows sizes the links, and shows
//! how the file writes dates and losses. The last pass reads the heartbeats.

mod columns;
mod extra_rows;
mod header;
mod link_rows;
mod records;
mod row;
mod sample;
mod splitter;
mod status;
mod survey;
mod title;

use std::ops::Range;
use std::time::Duration;

use self::columns::Columns;
pub(crate) use self::header::{HeaderSearch, TableHeader};
use self::link_rows::LinkRows;
use self::row::RowReader;
use self::sample::Sample;
use self::survey::{LinkSurvey, RowSurvey};
use crate::beat::{Beat, Beats};
use crate::error::TraceError;
use crate::limits::COLUMNS_MAX;
use crate::packed::PackedTrace;
use crate::text::Text;

pub(crate) fn parse(
    text: &mut Text<'_>,
    header: &TableHeader,
    interval: Option<Duration>,
) -> Result<PackedTrace, TraceError> {
    if header.titles.len() > COLUMNS_MAX {
        return Err(TraceError::at(header.line, format!("more than {COLUMNS_MAX} columns")));
    }
    let mut samples = vec![Sample::default(); header.titles.len()];
    let sampled = records::for_each(text, header, sample::ROWS, |record| {
        for (place, sample) in samples.iter_mut().enumerate() {
            sample.add(record.cell(place));
        }
        Ok(())
    });
    let titles = extra_rows::with_units(&header.titles, &header.units)
        .map_err(|what| TraceError::at(header.line + 1, what))?;
    let choose = |infers_time| {
        let columns = Columns::of(&titles, &samples, infers_time);
        columns.map_err(|what| TraceError::at(header.line, what))
    };
    // The error in the header comes first, because the file may be no table at all.
    let columns = choose(true)?;
    sampled?;
    let mut table = Table::survey(text, header, columns)?;
    match table.read(text, interval) {
        Ok(trace) => Ok(trace),
        // The times can be too coarse for the interval.
        Err(error) if table.columns.is_sent_inferred && interval.is_some() => {
            table.columns = choose(false)?;
            table
                .columns
                .notes
                .push(format!("The times are not used, because with them: {error}."));
            table.read(text, interval)
        }
        Err(error) => Err(error),
    }
}

struct Table<'a> {
    header: &'a TableHeader,
    columns: Columns,
    survey: RowSurvey,
}

impl<'a> Table<'a> {
    fn survey(
        text: &mut Text<'_>,
        header: &'a TableHeader,
        columns: Columns,
    ) -> Result<Self, TraceError> {
        let mut survey = RowSurvey::new(&columns);
        records::for_each(text, header, usize::MAX, |record| survey.add(&columns, record))?;
        for status in &mut survey.statuses {
            status.resolve()?;
        }
        Ok(Table { header, columns, survey })
    }

    fn read(
        &self,
        text: &mut Text<'_>,
        interval: Option<Duration>,
    ) -> Result<PackedTrace, TraceError> {
        let mut notes = self.columns.notes.clone();
        let (mut beats, spans) = self.read_rows(text, &mut notes)?;
        let mut rows = LinkRows::new(&self.columns, interval);
        for link in self.survey.links.values() {
            rows.add_series(&mut beats, spans[link.number].clone())?;
        }
        if rows.missing > 0 {
            notes.push(format!("By the times, {} heartbeats have no row.", rows.missing));
        }
        notes.extend(self.notes(&beats, &spans));
        let mut trace = PackedTrace::of(beats, interval, notes)?;
        trace.is_echo = self.columns.are_echoes();
        Ok(trace)
    }

    /// The heartbeats that have arrived, and the place of each link among them.
    fn read_rows(
        &self,
        text: &mut Text<'_>,
        notes: &mut Vec<String>,
    ) -> Result<(Beats, Vec<Range<usize>>), TraceError> {
        let Table { header, columns, survey } = self;
        let mut spans = vec![Range::default(); survey.links.len()];
        let mut rows = 0;
        for link in survey.links.values() {
            spans[link.number] = rows..rows;
            rows += link.rows;
        }
        let mut all = vec![Beat::default(); rows];
        // The number of rows of each link so far, with those of lost heartbeats.
        let mut places = vec![0; spans.len()];
        let mut reader = RowReader::new(columns, &survey.statuses, survey.order());
        let mut key = String::new();
        let mut previous = None::<&LinkSurvey>;
        let left_out = records::for_each(text, header, usize::MAX, |record| {
            if let Some(text) = columns.ambiguous_time(record)
                && header.delimiter == b','
            {
                return Err(format!(
                    "the comma in \"{text}\" is ambiguous: remove it, or write a point"
                ));
            }
            columns.write_key(record, &mut key);
            let link = survey.links.get(&key).filter(|link| spans[link.number].len() < link.rows);
            let link = link.ok_or("the file has changed")?;
            // In a file with one column, an empty value is an empty line.
            let empty = if header.titles.len() == 1 { record.empty_lines as u64 } else { 0 };
            places[link.number] += empty + 1;
            let owner = previous.filter(|previous| self.is_stray(link, previous));
            let is_zero_lost =
                link.is_zero_lost() || (owner.is_some() && columns.lacks_key(record));
            if let Some(beat) = reader.read(record, places[link.number], is_zero_lost)? {
                all[spans[link.number].end] = beat;
                spans[link.number].end += 1;
                previous = Some(link);
            } else if let Some(owner) = owner {
                places[owner.number] += 1;
            }
            Ok(())
        })?;
        notes.extend(left_out.into_iter().chain(reader.notes()));
        Ok((Beats { all, spans: Vec::new() }, spans))
    }

    /// Whether the failures in `link` belong to `other`, and have no address or that of a router.
    /// A host that never answers has as many rows as the others.
    fn is_stray(&self, link: &LinkSurvey, other: &LinkSurvey) -> bool {
        self.columns.has_address_key
            && link.number != other.number
            && link.timed == 0
            && link.rows.abs_diff(other.rows) > 1
    }

    fn notes(&self, beats: &Beats, spans: &[Range<usize>]) -> Vec<String> {
        let Table { header, survey, .. } = self;
        let mut notes = Vec::new();
        if header.follows_title {
            notes
                .push(format!("The lines before the header in line {} are left out.", header.line));
        }
        notes.extend(
            survey.statuses.iter().filter_map(|status| status.note(&header.titles[status.place])),
        );
        if spans.iter().any(|span| span.len() == 1) {
            notes.push("A link with only one reply is left out. Check its name.".to_owned());
        }
        let has_reply = |link: &LinkSurvey, time: i64| {
            beats.all[spans[link.number].clone()]
                .iter()
                .any(|beat| beat.round_trip.value() == Some(time))
        };
        if survey.links.values().any(|link| link.zeros > 0 && has_reply(link, 0)) {
            notes.push(
                "Round trips of 0 count as replies. If they are losses, write lost.".to_owned(),
            );
        }
        let recurring =
            |link: &LinkSurvey| link.recurring_maximum().filter(|time| has_reply(link, *time));
        if let Some(time) = survey.links.values().find_map(recurring) {
            notes.push(format!(
                "The longest round trip, {} ms, recurs and counts as a reply. If it is the timeout \
                 of the monitor, write lost.",
                time / 1000
            ));
        }
        notes
    }
}
