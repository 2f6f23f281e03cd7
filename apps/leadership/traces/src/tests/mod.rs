//! Files as programs write them, and as people change them.

mod limits;
mod monitors;
mod pings;
mod spreadsheets;

use std::fmt::Write;
use std::time::Duration;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::median::median;
use crate::{Trace, TraceCounts};

const MS: Duration = Duration::from_millis(1);

const PING: &str = "\
PING db2.example (10.0.0.2) 56(84) bytes of data.
64 bytes from db2.example (10.0.0.2): icmp_seq=1 ttl=64 time=10.0 ms
64 bytes from db2.example (10.0.0.2): icmp_seq=2 ttl=64 time=10.0 ms
64 bytes from db2.example (10.0.0.2): icmp_seq=2 ttl=64 time=11.0 ms (DUP!)
no answer yet for icmp_seq=3
From 10.0.0.1 icmp_seq=4 Destination Host Unreachable
ping: sendmsg: No buffer space available
64 bytes from db2.example (10.0.0.2): icmp_seq=6 ttl=64 time=12.0 ms
64 bytes from db2.example (10.0.0.2): icmp_seq=5 ttl=64 time=320 ms
64 bytes from db2.example (10.0.0.2): icmp_seq=7 ttl=64 time=10.0 ms
^C
--- db2.example ping statistics ---
7 packets transmitted, 5 received, +1 duplicates, +1 errors, 28.5714% packet loss, time 1200ms
rtt min/avg/max/mdev = 10.000/62.167/320.000/115.310 ms, pipe 2
";

const COUNTS: TraceCounts = TraceCounts { sent: 7, lost: 2, reordered: 1, duplicates: 1 };
const SILENCES_MS: [u128; 3] = [200, 802, 198];

fn parse(text: &str) -> Trace {
    Trace::parse(text.as_bytes(), None).unwrap()
}

fn error(text: &str) -> String {
    Trace::parse(text.as_bytes(), None).unwrap_err().to_string()
}

fn silences(trace: &Trace) -> Vec<u128> {
    trace.silences().map(|silence| silence.as_millis()).collect()
}

/// The round trip of each request in ms; `None` for a loss.
type Requests = [Option<u64>];

/// The first requests and the last one have replies, so that all of them count.
fn requests() -> impl Strategy<Value = Vec<Option<u64>>> {
    let middle = prop::collection::vec(prop::option::weighted(0.8, 5..400_u64), 20..40);
    middle.prop_map(|middle| [&[Some(12), Some(9), Some(14)], &middle[..], &[Some(11)]].concat())
}

/// Checks a file against its requests, which were sent once a second.
fn assert_reads(bytes: &[u8], requests: &Requests) {
    let text = String::from_utf8_lossy(bytes);
    let trace = Trace::parse(bytes, None).unwrap_or_else(|error| panic!("{error}\n{text}"));
    let arrival = |(second, millis): (u64, &Option<u64>)| Some(1000 * second + (*millis)?);
    let arrivals: Vec<_> = (0..).zip(requests).filter_map(arrival).collect();
    let sent = requests.len() as u64;
    let lost = (requests.len() - arrivals.len()) as u64;
    assert_eq!(trace.counts, TraceCounts { sent, lost, ..TraceCounts::default() }, "{text}");
    let expected: Vec<_> = arrivals.windows(2).map(|pair| u128::from(pair[1] - pair[0])).collect();
    assert_eq!(silences(&trace), expected, "{text}");
    let mut times: Vec<_> = requests.iter().flatten().map(|millis| *millis as u32 * MS).collect();
    times.sort();
    assert_eq!(trace.round_trip, Some(times[(times.len() - 1) / 2]), "{text}");
}

/// Writes a file for these requests. `samples/README.md` describes the template.
fn render(template: &str, requests: &Requests) -> String {
    let part = |mark: char| -> String {
        let lines = template.lines().filter_map(|line| line.strip_prefix(mark));
        lines.map(|line| format!("{}\n", line.strip_prefix(' ').unwrap_or(line))).collect()
    };
    let mut text = part('^');
    let reply = part('+');
    let loss = part('-');
    for (place, millis) in requests.iter().enumerate() {
        text += &if millis.is_some() { &reply } else { &loss }
            .replace("{0}", &place.to_string())
            .replace("{1}", &(place + 1).to_string())
            .replace("{ss}", &format!("{place:02}"))
            .replace("{ms}", &millis.unwrap_or(0).to_string())
            .replace("{mmm}", &format!("{:03}", millis.unwrap_or(0)));
    }
    let received = requests.iter().flatten().count();
    text + &part('$')
        .replace("{sent}", &requests.len().to_string())
        .replace("{received}", &received.to_string())
        .replace("{lost}", &(requests.len() - received).to_string())
        .replace("{elapsed}", &(1000 * (requests.len() - 1)).to_string())
}

/// Each template takes part in each case, so a few cases suffice.
fn few_cases() -> ProptestConfig {
    ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 4, ..ProptestConfig::default() }
}

fn has_note(trace: &Trace, text: &str) -> bool {
    trace.notes.iter().any(|note| note.contains(text))
}

fn replies(numbers: impl IntoIterator<Item = u64>) -> String {
    let line = |number| format!("64 bytes from ::1: icmp_seq={number} ttl=64 time=0.040 ms\n");
    numbers.into_iter().map(line).collect()
}

#[test]
fn ping_has_lost_duplicate_and_reordered_replies() {
    let trace = parse(PING);
    assert_eq!((trace.interval, trace.counts, trace.round_trip), (200 * MS, COUNTS, Some(10 * MS)));
    assert_eq!(silences(&trace), SILENCES_MS);
    let first = trace.series[0][0];
    assert_eq!(first.arrived.since(first.left), 5 * MS, "half of the round trip");
}

#[test]
fn encodings_line_ends_and_decimal_commas_change_nothing() {
    let utf16 = |unit: fn(u16) -> [u8; 2]| -> Vec<u8> {
        format!("\u{feff}{PING}").encode_utf16().flat_map(unit).collect()
    };
    for bytes in [
        format!("\u{feff}{}", PING.replace('\n', "\r\n")).into_bytes(),
        PING.replace(".0 ms", ",0 ms").into_bytes(),
        PING.trim_end().into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ] {
        assert_eq!(Trace::parse(&bytes, None), Ok(parse(PING)));
    }
}

#[test]
fn utf_16_without_a_byte_order_mark_is_refused_with_the_remedy() {
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        let bytes: Vec<_> = PING.encode_utf16().flat_map(unit).collect();
        let error = Trace::parse(&bytes, None).unwrap_err().to_string();
        assert!(error.contains("save it as UTF-8"), "{error}");
    }
}

#[test]
fn stamps_give_the_times_and_a_clock_that_is_set_back_begins_a_series() {
    let stamped = |stamps: [&str; 5]| {
        let lines = replies(1..=5);
        let lines = lines.lines().zip(stamps);
        parse(
            &lines.map(|(line, stamp)| format!("[179800000{stamp}] {line}\n")).collect::<String>(),
        )
    };
    let trace = stamped(["5.000000", "5.051000", "5.102000", "5.300000", "5.351000"]);
    assert_eq!((trace.interval, silences(&trace)), (50 * MS, vec![51, 51, 198, 51]));
    assert_eq!(trace.notes, [""; 0]);
    let trace = stamped(["5.000000", "5.050000", "5.100000", "1.000000", "1.050000"]);
    assert_eq!((trace.series.len(), silences(&trace)), (2, vec![50; 3]));
}

#[test]
fn sequence_numbers_wrap_and_begin_again() {
    let trace = parse(&replies([65_533, 65_535, 1, 0, 2]));
    assert_eq!(trace.counts, TraceCounts { sent: 6, lost: 1, ..TraceCounts::default() });
    for length in [100, 10_000] {
        let twice = parse(&replies((1..=length).chain(1..=length)));
        assert_eq!(twice.counts, TraceCounts { sent: 2 * length, ..TraceCounts::default() });
    }
    for length in [100, 5000] {
        let trace = parse(&replies((1..=length).chain(3..=50)));
        assert_eq!(trace.counts, TraceCounts { sent: length + 48, ..TraceCounts::default() });
    }
    assert_eq!(parse(&PING.repeat(2)).series.len(), 2);
}

#[test]
fn the_interval_is_stated_or_assumed_with_a_note() {
    let text = replies(1..=3);
    assert_eq!(parse(&text).interval, 1000 * MS);
    assert!(parse(&text).notes[1].contains("taken as 1 s"));
    assert_eq!(Trace::parse(text.as_bytes(), Some(30 * MS)).unwrap().interval, 30 * MS);
    let contradiction = Trace::parse(PING.as_bytes(), Some(50 * MS)).unwrap_err();
    assert!(contradiction.what.contains("contradicts --interval"), "{contradiction}");
}

#[test]
fn an_incomplete_last_line_is_left_out_with_a_note() {
    let trace = parse(&format!("{}64 bytes from ::1: icmp_seq=4 ttl=64 time=1", replies(1..=3)));
    assert_eq!(trace.counts.sent, 3);
    assert!(trace.notes[0].starts_with("Line 4 is incomplete"));
}

#[test]
fn tables_in_several_forms_give_the_same_trace() {
    let plain = "seq,sent_ms,rtt_ms\n1,0,10\n2,200,10\n2,200,11\n3,400,\n4,600,lost\n6,1000,12\n\
                 5,800,320\n7,1200,10\n";
    let spreadsheet = "\u{feff}sep=;\r\nTime (s);RTT (µs);Note\r\n0;10000;\r\n0,2;10000;\r\n\
                       0,2;11000;\"a;b\"\r\n;;\r\n0,8;320000;\r\n1;12000;\r\n1,2;10000;\r\n";
    let two_clocks = "# a comment\nsequence\tsent_ms\treceived\n1\t0\t1798000000.010\n\
                      2\t200\t1798000000210\n2\t200\t2026-12-23T04:26:40.211Z\n\
                      6\t1000\t2026-12-23 04:26:41.012\n5\t800\t1798000001.12\n\
                      7\t1200\t1798000001.21\n";
    for text in [plain, spreadsheet, two_clocks] {
        let trace = parse(text);
        assert_eq!((trace.interval, trace.counts), (200 * MS, COUNTS), "{text}");
        assert_eq!(silences(&trace), SILENCES_MS, "{text}");
    }
    assert_eq!(parse(two_clocks).round_trip, None);
}

#[test]
fn the_times_of_a_table_decide_its_order_and_its_runs() {
    let table = |rows: Vec<(u64, u64)>| {
        let rows = rows.into_iter().map(|(number, beat)| format!("{number},{},1\n", beat * 50));
        parse(&format!("seq,sent_ms,rtt_ms\n{}", rows.collect::<String>())).counts
    };
    let complete = TraceCounts { sent: 200, ..TraceCounts::default() };
    assert_eq!(table((1..=200).rev().map(|beat| (beat, beat)).collect()), complete);
    assert_eq!(table((1..=100).chain(51..=150).zip(1..).collect()), complete);
}

#[test]
fn a_long_gap_is_no_part_of_the_trace() {
    let trace = parse(&replies((1..=10).chain(1001..=1010)));
    assert_eq!((trace.duration().as_secs(), trace.counts.sent, trace.counts.lost), (18, 20, 0));
    assert!(trace.notes[2].starts_with("Gaps of more than 100 s"), "{:?}", trace.notes);
}

#[test]
fn an_empty_line_in_a_single_column_is_a_loss() {
    let trace =
        Trace::parse(b"rtt\r\n1\r\n\r\n# a comment\r\n\"\"\r\n1\r\n1\r\n\r\n", Some(50 * MS))
            .unwrap();
    assert_eq!((trace.counts.sent, trace.counts.lost), (5, 2));
}

#[test]
fn runs_with_different_intervals_are_refused() {
    let run = |millis| format!("{}31 packets transmitted, time {millis}ms\n", replies(1..=31));
    assert!(error(&(run(1500) + &run(6000))).starts_with("it mixes intervals"));
}

#[test]
fn requests_after_the_last_reply_get_a_note() {
    let trace =
        parse(&format!("{}9 packets transmitted, 3 received, time 8000ms\n", replies(1..=3)));
    assert!(trace.notes[0].ends_with("do not count: 6."), "{:?}", trace.notes);
}

#[test]
fn links_are_separate_series_and_drift_adds_no_delay() {
    let mut text = "from,to,sequence,sent_ms,received_ms,round_trip_ms\n".to_owned();
    for beat in 0..20_000 {
        let received = 7000.0 + f64::from(beat) * 50.005;
        writeln!(text, "1,2,{beat},{},{received},8\n3,2,{beat},{0},{0},8", beat * 50).unwrap();
    }
    let trace = parse(&text);
    assert_eq!((trace.series.len(), trace.counts.duplicates, trace.is_echo), (2, 0, false));
    let delays = trace.series[0].iter().map(|beat| beat.arrived.since(beat.left));
    assert!(delays.max().unwrap() <= 5 * MS);
}

#[test]
fn other_input_gets_an_error_with_its_line() {
    for (text, expected) in [
        (PING.replace("^C", "hello\x1b[2J"), "line 11: \"hello\\u{1b}[2J\" is not a line of ping"),
        (PING.replace("time=12.0", "time=fast"), "line 8: \"fast\" is not a number"),
        (PING.replace(" time=320 ms", ""), "line 9: this reply has no time"),
        (PING.replace("icmp_seq=7", "icmp_seq=x"), "line 10: \"x\" is not a sequence number"),
        (format!("{}[17.5] {}", replies([1]), replies([2])), "line 2: some replies of this run"),
        ("\nname,age\n".to_owned(), "line 2: \"name,age\" is neither a line of ping"),
        ("seq,rtt_ms\r\n\r\n1,2\r\n2,2,5\r\n".to_owned(), "line 4: 3 fields, but the header has 2"),
        ("seq,rtt_ms\n1,-7\n".to_owned(), "line 2: the time \"-7\" is negative"),
        ("time,rtt_ms\n12,3\n".to_owned(), "line 2: \"12\" is neither a Unix time"),
        ("rtt_ms,latency\n".to_owned(), "line 1: the column \"latency\" repeats"),
        ("seq,rtt_ms\n1,2\n2,2\n".to_owned(), "it has no times"),
        ("received_ms\n1\n".to_owned(), "line 1: arrivals alone show no losses"),
        ("rtt,note\n1,a\n1,\"b\n1,c\n".to_owned(), "line 3: a quote does not end"),
        ("sent_s,rtt\n1,1\n1,1\n1,1\n2,1\n2,1\n".to_owned(), "many rows have the same time"),
        ("sent_ms,received_ms\n0,100\n50,100\n".to_owned(), "all its replies arrive at the same"),
        ("seq,rtt\n1.0,\"1,200\"\n".to_owned(), "line 2: the comma in \"1,200\" is ambiguous"),
        ("rtt (ms),seq\n1,2.0\n".to_owned(), "it has no times"),
        (replies([1]), "it has fewer than two replies"),
        (" \n".to_owned(), "it is empty"),
    ] {
        assert!(error(&text).starts_with(expected), "{}", error(&text));
    }
    assert!(error(&"x".repeat(100_000)).len() < 200);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_median_is_the_middle_of_the_sorted_values(
        mut values in prop::collection::vec(prop_oneof![any::<i64>(), -3000..3000_i64], 1..50),
    ) {
        let found = median(values.iter().copied());
        values.sort_unstable();
        prop_assert_eq!(found, Some(values[(values.len() - 1) / 2]));
    }

    #[test]
    fn ping_and_a_table_of_the_same_replies_agree(
        first in 1..70_000_u64,
        round_trips in prop::collection::vec(prop::option::weighted(0.8, 1..400_u64), 10..200),
    ) {
        let mut lines = Vec::new();
        let mut table = "seq;sent_ms;rtt_ms\n".to_owned();
        for (number, round_trip) in (first..).zip(&round_trips) {
            let sent = 1_798_000_000_000 + number * 50;
            let text = round_trip.map_or(String::new(), |millis| millis.to_string());
            writeln!(table, "{number};{sent};{text}").unwrap();
            lines.extend(round_trip.map(|millis| (sent + millis, number % 65_536, millis)));
        }
        lines.sort_by_key(|(arrived, ..)| *arrived);
        let mut ping = "PING h (h) 56(84) bytes of data.\n".to_owned();
        for (arrived, number, millis) in &lines {
            let stamp = format!("[{}.{:03}000]", arrived / 1000, arrived % 1000);
            writeln!(ping, "{stamp} 64 bytes from h: icmp_seq={number} time={millis} ms").unwrap();
        }
        let read = |text: &str| {
            Trace::parse(text.as_bytes(), None).map(|trace| (trace.counts, silences(&trace)))
        };
        prop_assert_eq!(read(&ping), read(&table));
        if let Ok((counts, _)) = read(&ping) {
            prop_assert_eq!(counts.sent - counts.lost, lines.len() as u64);
        }
    }
}
