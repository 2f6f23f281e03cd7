//! The output of `ping` on each system.

use super::*;

const TEMPLATES: [&str; 2] =
    [include_str!("samples/unix.txt"), include_str!("samples/windows.txt")];

const HEADER: &str = "Pinging 10.0.0.2 with 32 bytes of data:\n";
const REPLY: &str = "Reply from 10.0.0.2: bytes=32 time=7ms TTL=125\n";

fn statistics(sent: u64) -> String {
    format!("Ping statistics for 10.0.0.2:\n    Packets: Sent = {sent}, Received = 2, Lost = 0\n")
}

#[test]
fn a_bound_counts_as_its_half() {
    let trace = parse(&"Respuesta desde ::1: tiempo<1m\n".repeat(3));
    assert_eq!(trace.round_trip, Some(MS / 2));
    assert!(has_note(&trace, "half of that bound"));
}

#[test]
fn runs_of_windows_are_separate_series() {
    let trace = parse(&format!("{HEADER}{REPLY}{REPLY}{}", statistics(2)).repeat(2));
    assert_eq!((trace.series.len(), trace.counts.sent, trace.counts.lost), (2, 4, 0));
}

#[test]
fn each_header_begins_a_series() {
    for header in ["ЛУНА h (10.0.0.2) 56(84) байтів.", "PING(56=40+8+8 bytes) ::1 --> ::1"]
    {
        let trace = parse(&format!("{header}\n{}", replies(1..=3)).repeat(2));
        assert_eq!((trace.series.len(), trace.counts.duplicates), (2, 0), "{header}");
    }
}

#[test]
fn a_translated_summary_gives_the_interval() {
    for summary in [
        "3 paquets transmis, 3 reçus, 0 % paquets perdus, temps 400 ms",
        "已发送 3 个包， 已接收 3 个包, 0% 包丢失, 耗时 400 毫秒",
    ] {
        assert_eq!(parse(&(replies(1..=3) + summary)).interval, 200 * MS, "{summary}");
    }
}

#[test]
fn stamps_in_whole_seconds_give_the_interval_across_midnight() {
    let line = |number: u64| {
        let minute = if number < 300 { "23:59" } else { "00:00" };
        format!("{minute}:{:02} {}", number / 5 % 60, replies([number]))
    };
    let trace = parse(&(200..=400).map(line).collect::<String>());
    assert_eq!(silences(&trace), [200; 200]);
}

#[test]
fn a_long_date_is_a_stamp() {
    let line = |second| format!("Wednesday, December 23, 2026 8:15:{second} PM - {REPLY}");
    assert_eq!(parse(&[10, 15, 20, 25].map(line).concat()).interval, 5000 * MS);
}

#[test]
fn a_count_after_a_stamp_is_no_year() {
    let summary = "2026-12-23T08:15:00+01:00 2001 packets transmitted, 3 received, time 400000ms";
    assert_eq!(parse(&(replies(1..=3) + summary)).interval, 200 * MS);
}

#[test]
fn a_translated_warning_marks_a_duplicate() {
    assert_eq!(parse(&PING.replace("DUP!", "DOPPELT!")).counts, COUNTS);
}

#[test]
fn output_with_unknown_losses_is_refused() {
    for (text, expected) in [
        (format!("{REPLY}cable changed\n{REPLY}"), "line 2: \"cable changed\" may be a lost"),
        (format!("{HEADER}{REPLY}{REPLY}{}", statistics(9)), "line 5: the statistics count 9"),
        (replies(1..=2) + REPLY, "line 3: some replies of this run have a sequence number"),
        (PING.replace("12.0 ms", "12.0 ms (DEFEKT!)"), "line 8: the warning after this reply"),
        ("PING h (h) 56(84) bytes of data.\n".to_owned(), "it has no line with a reply"),
    ] {
        assert!(error(&text).starts_with(expected), "{}", error(&text));
    }
}

proptest! {
    #![proptest_config(few_cases())]

    #[test]
    fn each_ping_gives_its_requests_in_each_encoding(requests in requests()) {
        for template in TEMPLATES.iter().flat_map(|file| file.split("\n\n")) {
            let text = render(template, &requests);
            assert_reads(text.as_bytes(), &requests);
            let text = text.replace('\n', "\r\n");
            let utf16: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            assert_reads(&[&[0xff, 0xfe], &utf16[..]].concat(), &requests);
            let in_code_page =
                |letter: char| if letter.is_ascii() { letter as u8 } else { letter as u8 | 0x80 };
            assert_reads(&Vec::from_iter(text.chars().map(in_code_page)), &requests);
        }
    }
}
