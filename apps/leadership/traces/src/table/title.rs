//! What the title of a column says about its values.

use crate::fields::{self, MILLISECOND};

/// The names of each purpose, in lower case and without spaces or signs.
const NAMES: [(Purpose, &str); 19] = [
    (Purpose::Sequence, "sequence seq icmpseq"),
    (Purpose::Counter, "seqno seqnum sequencenumber icmpsequence"),
    (Purpose::Sent, "sent timestamp"),
    (Purpose::Time, "time"),
    (Purpose::Received, "received arrived"),
    (Purpose::RoundTrip, "roundtrip rtt latency"),
    (
        Purpose::Response,
        "responsetime roundtriptime replytime pingtime pingrtt pinglatency icmprtt probeduration \
         latenz antwortzeit latence tempsderéponse latencia latência latenza задержка 延迟",
    ),
    (Purpose::Ping, "ping icmpping"),
    (Purpose::Delay, "delay response duration"),
    (
        Purpose::Mean,
        "avg average avgrtt rttavg avglatency latencyavg avgping pingavg averageresponse \
         averagelatency",
    ),
    (Purpose::Timeout, "linktimeout"),
    (Purpose::Key, "from to series host target"),
    (Purpose::Group, "url device devicename node peer site endpoint interface monitorid itemid"),
    (Purpose::Origin, "source src"),
    (
        Purpose::Peer,
        "destination dest dst hostname targetname targethost targetip address ipaddress ip server \
         instance monitor monitorname ziel",
    ),
    (
        Purpose::Status(Meaning::State),
        "status state result outcome statuscode resultcode pingstatus replystatus pingresult \
         connectionstatus linkstatus networkstatus internetstatus hoststatus \
         ergebnis statut résultat estado resultado stato статус 状态",
    ),
    (
        Purpose::Status(Meaning::Success),
        "success successful succeeded probesuccess pingsucceeded ok up alive \
         reachable online connected",
    ),
    (
        Purpose::Status(Meaning::Failure),
        "lost packetlost timeout timedout error err errormessage errormsg failed failure dropped",
    ),
    (
        Purpose::Status(Meaning::LossShare),
        "loss losspct losspercent packetloss packetlosspct packetlosspercent percentpacketloss",
    ),
];

/// A title with one of these words names a figure of several pings, or a setting.
const DERIVED: [&str; 16] = [
    "avg", "average", "mean", "median", "min", "minimum", "max", "maximum", "best", "worst",
    "jitter", "mdev", "stddev", "stdev", "interval", "uptime",
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Sequence,
    /// The sequence number, if no column has the purpose `Sequence`.
    Counter,
    Sent,
    /// The time of sending or, as in the output of `ping`, the round trip.
    Time,
    Received,
    RoundTrip,
    /// The round trip, if the file has neither `RoundTrip` nor `Received`.
    Response,
    /// Weaker signs of the round trip, in this order. `Ping` can also be a counter.
    Ping,
    Delay,
    /// The round trip of a monitor that can send several pings for each row.
    Mean,
    Timeout,
    /// Rows with the same values in these columns are one link.
    Key,
    /// A key that can name either end of the link.
    Group,
    /// These two are keys if the file has no `Key` for that end of the link.
    Origin,
    Peer,
    Status(Meaning),
    Derived,
    Unknown,
}

/// What the title of a status column says about `1` and `true`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    /// Nothing: programs use both 0 and 1 for success.
    State,
    Success,
    Failure,
    /// The percentage of lost requests.
    LossShare,
}

#[derive(Clone, Copy)]
pub(super) struct Title {
    pub(super) purpose: Purpose,
    /// In microseconds.
    pub(super) unit: Option<f64>,
}

impl Title {
    /// `Round trip (ms)`, `round_trip_ms` and `RoundTripMs` are the same.
    pub(super) fn of(text: &str) -> Title {
        // Prometheus appends labels in braces.
        let text = text.split('{').next().unwrap_or(text).to_lowercase();
        let words = text
            .split(|character: char| !character.is_alphanumeric())
            .filter(|word| !word.is_empty());
        let mut words: Vec<_> = words.take(20).collect();
        let unit = words.last().and_then(|word| fields::unit(word));
        if unit.is_some() {
            words.pop();
            words.pop_if(|word| *word == "in");
        }
        let name = words.concat();
        let joined = ["ms", "inms", "us", "ns", "sec", "seconds", "milliseconds"]
            .into_iter()
            .find_map(|suffix| {
                if unit.is_some() {
                    return None;
                }
                let purpose = purpose_of(name.strip_suffix(suffix)?)?;
                Some(Title { purpose, unit: fields::unit(suffix.trim_start_matches("in")) })
            });
        // Zabbix has the fraction of its clock in a column `ns`.
        let is_derived =
            text == "ns" || text.contains('=') || words.iter().any(|word| DERIVED.contains(word));
        let purpose = if is_derived { Purpose::Derived } else { Purpose::Unknown };
        let title = purpose_of(&name).map(|purpose| Title { purpose, unit }).or(joined);
        match title.unwrap_or(Title { purpose, unit }) {
            // `timeout_ms` is a setting.
            Title { purpose: Purpose::Status(_), unit: Some(_) } => {
                Title { purpose: Purpose::Derived, unit }
            }
            title => title,
        }
    }

    /// Whether its column can have round trips or arrivals.
    pub(super) fn is_measure(self) -> bool {
        use Purpose::{Delay, Mean, Ping, Received, Response, RoundTrip, Time};
        matches!(self.purpose, RoundTrip | Received | Response | Ping | Delay | Mean | Time)
            || self.is_short_time()
    }

    /// Whether only its unit suggests round trips.
    pub(super) fn is_short_time(self) -> bool {
        self.purpose == Purpose::Unknown && self.unit.is_some_and(|unit| unit <= MILLISECOND)
    }
}

fn purpose_of(name: &str) -> Option<Purpose> {
    NAMES
        .iter()
        .find(|(_, names)| {
            names.split(' ').any(|known| known == name.strip_prefix("is").unwrap_or(name))
        })
        .map(|(purpose, _)| *purpose)
}
