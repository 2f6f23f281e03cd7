//! The CSV files of monitors.

use super::*;

const TEMPLATES: &str = include_str!("samples/monitors.txt");

/// A table with a time before each row, one second apart. Spaces separate the rows.
fn table(titles: &str, rows: &str) -> String {
    let rows = (1_798_000_000..).zip(rows.split(' ')).map(|(time, row)| format!("{time},{row}\n"));
    format!("timestamp,{titles}\n{}", rows.collect::<String>())
}

#[test]
fn a_round_trip_of_zero_is_a_loss_only_by_its_status_or_on_a_slow_link() {
    for (titles, rows, lost, note) in [
        ("status,rtt", "ok,0 ok,0 timeout,0 ok,1 ok,0", 1, "mark a loss: \"timeout\""),
        ("remark,rtt", ",0 ,0 timeout,0 ,1 ,0", 1, "count as losses: \"timeout\""),
        ("status,rtt", "ok,20 ok,21 ok,0 ok,20", 0, "0 count as replies"),
        ("address,rtt", "h,9 H,9 ,0 h.,9 h,9", 1, "count as losses: \"0\""),
        ("rtt", "1 0 0 1 2", 0, "0 count as replies"),
        ("rtt", "20 21 0 20 22", 1, "count as losses: \"0\""),
    ] {
        let trace = parse(&table(titles, rows));
        assert_eq!(trace.counts.lost, lost, "{rows}");
        assert!(has_note(&trace, note), "{rows}: {:?}", trace.notes);
    }
}

#[test]
fn a_recurring_long_time_is_a_loss_only_with_its_own_status() {
    let rows = "bon,9 bon,8 perdu,900 perdu,900 bon,9 bon,7";
    assert_eq!(parse(&table("statut,rtt", rows)).counts.lost, 2);
    let trace = parse(&table("rtt", "9 8 900 900 9 7"));
    assert!(trace.counts.lost == 0 && has_note(&trace, "900 ms, recurs"));
}

#[test]
fn a_running_count_of_losses_is_no_status() {
    let trace = parse(&table("rtt,lost", "9,0 8,0 ,1 9,1 7,1 ,2 9,2 8,2"));
    assert_eq!((trace.counts.sent, trace.counts.lost), (8, 2));
}

#[test]
fn a_loss_of_one_percent_is_no_flag() {
    assert_eq!(parse(&table("rtt,loss", "9,0 8,0 9,1 12,1 9,0")).counts.lost, 0);
}

#[test]
fn the_targets_of_one_host_are_separate_links() {
    for titles in ["host,url,rtt", "host,device,rtt", "device,address,rtt"] {
        let trace = parse(&table(titles, "h,a,9 h,b,30 h,a,8 h,b,31"));
        assert_eq!((trace.series.len(), trace.interval), (2, 2000 * MS), "{titles}");
    }
}

#[test]
fn rows_without_a_header_get_advice() {
    assert!(error("08:15:00,peer,9\n08:15:01,peer,8\n").contains("put a header"));
}

#[test]
fn a_rare_point_and_a_rare_name_get_notes() {
    assert!(has_note(&parse(&table("rtt", "9 1.200 8")), "groups thousands"));
    assert!(!has_note(&parse(&table("rtt", "9.125 1.200 8")), "groups thousands"));
    assert!(has_note(&parse(&table("host,rtt", "ｈ,9 h,8 h,9")), "only one reply"));
}

#[test]
fn a_pause_is_no_loss_if_losses_have_rows() {
    let text = "time_s,rtt\n0,9\n1,9\n2,9\n3,lost\n7,9\n8,9\n";
    let with = parse(text);
    let without = parse(&text.replace("3,lost\n", ""));
    assert_eq!((with.counts.lost, without.counts.lost), (1, 4));
    assert_eq!(silences(&with), silences(&without));
}

#[test]
fn midnight_shows_the_order_of_day_and_month() {
    for (one, next) in [("03/04/2026", "04/04/2026"), ("04/03/2026", "04/04/2026"), ("", "")] {
        let text = format!("time,rtt\n{one} 23:59:58,9\n{one} 23:59:59,9\n{next} 00:00:00,9\n");
        assert_eq!(silences(&parse(&text)), [1000; 2], "{one}");
    }
}

#[test]
fn the_end_of_summer_time_begins_a_series() {
    let trace = parse("time,rtt\n02:59:58,9\n02:59:59,9\n02:00:00,9\n02:00:01,9\n");
    assert_eq!((silences(&trace), has_note(&trace, "Gaps")), (vec![1000; 2], false));
}

#[test]
fn a_monitor_that_sleeps_for_a_minute_has_the_longest_interval() {
    assert_eq!(parse("time_s,rtt\n0,9\n60.1,9\n120.2,9\n").interval, 60_000 * MS);
}

#[test]
fn a_stated_interval_replaces_coarse_times_with_an_unknown_title() {
    let text = format!("logged,rtt\n{}{}", "08:15:00,9\n".repeat(5), "08:15:01,9\n".repeat(5));
    assert_eq!(silences(&Trace::parse(text.as_bytes(), Some(200 * MS)).unwrap()), [200; 9]);
}

#[test]
fn an_ambiguous_table_is_refused() {
    for (titles, rows, expected) in [
        ("status,rtt", "ok,9 ok,8 odd,700 ok,9", "line 4: the status \"odd\" may mean"),
        ("a_ms,b_ms", "9,8 8,9", "name one of them rtt_ms"),
        ("avg_ms,loss", "9,0 8,25", "line 3: this row sums up several pings"),
        ("jitter_ms", "9 8 9", "\"jitter_ms\" is no time of a single ping"),
        ("rtt", "9 ８ 9", "is not a number"),
        ("value,ns", "0.012,7100 0.011,300", "name it rtt_ms or rtt_s"),
        ("temperature", "9 8 9", "nor a CSV header"),
    ] {
        let error = error(&table(titles, rows));
        assert!(error.contains(expected), "{error}");
    }
}

proptest! {
    #![proptest_config(few_cases())]

    #[test]
    fn each_monitor_gives_its_requests(requests in requests()) {
        for template in TEMPLATES.split("\n\n") {
            let text = render(template, &requests);
            assert_reads(text.as_bytes(), &requests);
            assert_reads(text.replace('\n', "\r").as_bytes(), &requests);
        }
    }
}
