//! Tables that have passed through a spreadsheet.

use super::*;

/// One row for each request, from its second and its round trip.
fn rows(requests: &Requests, row: impl Fn(f64, String) -> String) -> String {
    let time = |millis: &Option<u64>| millis.map_or("lost".to_owned(), |millis| millis.to_string());
    (0..).zip(requests).map(|(second, millis)| row(f64::from(second), time(millis))).collect()
}

proptest! {
    #[test]
    fn rows_of_units_and_totals_change_nothing(
        requests in requests(),
        header in "time,rtt\n(s,ms|\\[s\\],\\[ms\\])|time_s,rtt_ms(\n,\\(ms\\))?",
        totals in "(\n?(Total|Grand Total|AVERAGE:|Max \\(ms\\)),[0-9]{0,4}\n){0,3}",
    ) {
        let rows = rows(&requests, |second, time| format!("{second},{time}\n"));
        assert_reads(format!("{header}\n{rows}{totals}").as_bytes(), &requests);
    }

    #[test]
    fn dates_can_be_counted_in_days(
        requests in requests(),
        title in "time|timestamp|Datum",
        decimals in 5..12usize,
    ) {
        let day = |second| 46_146.0 + (86_390.0 + second) / 86_400.0;
        let rows = rows(&requests, |second, time| format!("{:.decimals$};{time}\n", day(second)));
        let table = format!("{title};rtt_ms\n{rows}");
        assert_reads(table.as_bytes(), &requests);
        assert_reads(table.replace('.', ",").as_bytes(), &requests);
    }
}

#[test]
fn a_unit_is_used_or_refused_and_a_host_may_be_named_like_a_statistic() {
    let rows = "max,0,0.02\nmax,1,0.02\nmax,2,0.02\nmax,,0.02\n";
    let trace = parse(&format!("host,time,rtt\n,s,s\n{rows}"));
    assert_eq!((trace.counts.sent, trace.round_trip), (3, Some(20 * MS)));
    assert!(trace.notes.concat().contains("line 6"));
    assert!(error(&format!("host,time,rtt_ms\n,s,s\n{rows}")).contains("contradicts"));
}
