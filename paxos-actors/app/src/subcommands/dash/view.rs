//! Draws the state of a cluster.

use paxos_net::Symptom;
use paxos_net::internal::{ClusterStatus, Failover, NodeView};
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Color, Modifier, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Paragraph, Row, Table, Wrap};

use crate::cli::escape::escape_text;
use crate::cli::output::grouped;
use crate::cli::timestamp::time_of_day;

/// The number of slots in the column "last slots".
const SLOTS_SHOWN: u64 = 10;

const FINDINGS_SHOWN: usize = 3;

/// The colors of the leaders, by the number of the node.
const COLORS: [Color; 6] =
    [Color::Blue, Color::Green, Color::Magenta, Color::Cyan, Color::Yellow, Color::Red];

const HEADER: [&str; 10] = [
    "node",
    "state",
    "ballot",
    "applied",
    "lag",
    "last slots",
    "gaps",
    "round trip",
    "log write",
    "suspects",
];

/// The columns that are left out if the terminal is too narrow, in this order: last slots, ballot,
/// gaps, log write, round trip, lag.
const OPTIONAL: [usize; 6] = [5, 2, 6, 8, 7, 4];

/// What the terminal shows.
pub(super) struct Picture<'a> {
    pub status: &'a ClusterStatus,
    /// The latest leaders, oldest first.
    pub leaders: &'a [Option<u64>],
    pub notes: &'a [String],
    /// The keys that can be pressed.
    pub help: &'a str,
}

impl Picture<'_> {
    pub(super) fn draw(&self, frame: &mut Frame<'_>) {
        let nodes = self.status.nodes.len() as u16;
        let notes = self.notes.len() as u16;
        let findings = self.findings();
        let heights = [
            Constraint::Length(2),
            Constraint::Length(nodes + 2),
            Constraint::Length(findings.len() as u16),
            Constraint::Length(2),
            Constraint::Fill(1),
            Constraint::Length(notes),
            Constraint::Length(1),
        ];
        let [title, table, found, leaders, changes, notes, help] =
            Layout::vertical(heights).areas(frame.area());
        frame.render_widget(Paragraph::new(self.title()).wrap(Wrap { trim: true }), title);
        frame.render_widget(self.table(table.width), table);
        frame.render_widget(Paragraph::new(findings).fg(Color::Red), found);
        frame.render_widget(Paragraph::new(self.leaders(leaders.width)), leaders);
        frame.render_widget(self.changes(changes.height), changes);
        frame.render_widget(Paragraph::new(self.notes.join("\n")), notes);
        frame.render_widget(Paragraph::new(self.help).reversed(), help);
    }

    /// The health and the load.
    fn title(&self) -> Line<'static> {
        let nodes = &self.status.nodes;
        if nodes.is_empty() {
            return Line::from("connecting to the nodes");
        }
        let title = Line::from(self.status.headline.clone()).bold();
        if nodes.iter().any(NodeView::leads) { title } else { title.fg(Color::Red) }
    }

    /// The most severe findings. The table shows the nodes that are down.
    fn findings(&self) -> Vec<Line<'static>> {
        let findings =
            self.status.findings.iter().filter(|finding| finding.symptom != Symptom::Down);
        findings.take(FINDINGS_SHOWN).map(|finding| Line::from(finding.to_string())).collect()
    }

    fn table(&self, width: u16) -> Table<'static> {
        let status = self.status;
        let last = status.nodes.iter().filter_map(|node| node.chosen).max().unwrap_or(0);
        let mut widths = HEADER.map(|title| title.len() as u16);
        let rows = status.nodes.iter().map(|node| {
            let leads = status.leader == Some(node.node);
            let style = match (node.up, leads) {
                (false, _) => Style::new().fg(Color::Red),
                (true, true) => Style::new().add_modifier(Modifier::BOLD),
                (true, false) => Style::new(),
            };
            let suspects = status.suspects.get(&node.node).map_or(&[][..], Vec::as_slice);
            let cells = cells(node, status.leader, last, suspects);
            for (width, cell) in widths.iter_mut().zip(&cells) {
                *width = (*width).max(cell.chars().count() as u16);
            }
            (cells, style)
        });
        let rows: Vec<_> = rows.collect();
        let shown = fitting_columns(widths, width);
        let row =
            |cells: &[String; 10]| Row::new(shown.iter().map(|column| cells[*column].clone()));
        let rows = rows.iter().map(|(cells, style)| row(cells).style(*style));
        Table::new(rows, shown.iter().map(|column| widths[*column]))
            .header(row(&HEADER.map(str::to_owned)).dim())
    }

    /// One column for each picture, in the color of the leader.
    fn leaders(&self, width: u16) -> Vec<Line<'static>> {
        let skipped = self.leaders.len().saturating_sub(usize::from(width));
        let column = |leader: &Option<u64>| match leader {
            Some(node) => Span::from((node % 10).to_string())
                .bg(COLORS[*node as usize % COLORS.len()])
                .fg(Color::Black),
            None => Span::from(" "),
        };
        let columns: Vec<_> = self.leaders[skipped..].iter().map(column).collect();
        vec![Line::from("leaders, four columns per second").dim(), Line::from(columns)]
    }

    /// The latest leader changes, newest first.
    fn changes(&self, height: u16) -> Paragraph<'static> {
        let lines = self.status.failovers.iter().rev().take(usize::from(height));
        let lines: Vec<_> = lines.map(|change| Line::from(describe(change))).collect();
        Paragraph::new(lines)
            .wrap(Wrap { trim: true })
            .block(Block::new().title("leader changes".dim()))
    }
}

fn describe(failover: &Failover) -> String {
    format!("{} {}", time_of_day(failover.at_ms), escape_text(&failover.text))
}

/// The columns that fit without cutting a value. A cut number would look like another number.
fn fitting_columns(widths: [u16; 10], available: u16) -> Vec<usize> {
    let mut shown: Vec<_> = (0..widths.len()).collect();
    for optional in OPTIONAL {
        if shown.iter().map(|column| widths[*column] + 1).sum::<u16>() - 1 > available {
            shown.retain(|column| *column != optional);
        }
    }
    shown
}

fn cells(node: &NodeView, leader: Option<u64>, last: u64, suspects: &[u64]) -> [String; 10] {
    let number = |slot: Option<u64>| slot.map_or(String::new(), grouped);
    let millis = |micros: u64| match micros {
        0 => String::new(),
        micros => format!("{:.2} ms", micros as f64 / 1000.0),
    };
    let link = node.links.iter().find(|(peer, _)| Some(peer.0) == leader);
    let round_trip = link.and_then(|(_, link)| link.rtt_us).unwrap_or(0);
    [
        node.node.to_string(),
        node.state.to_owned(),
        node.ballot.clone().unwrap_or_default(),
        node.applied.map_or(String::new(), short_slot),
        number(node.applied.map(|applied| last.saturating_sub(applied))),
        slots(node, last),
        if node.gaps > 0 { node.gaps.to_string() } else { String::new() },
        millis(round_trip),
        millis(node.write_us),
        suspects.iter().map(u64::to_string).collect::<Vec<_>>().join(" "),
    ]
}

/// A slot, or its last digits. The 16 digits of a restored cluster do not fit into 80 columns.
fn short_slot(slot: u64) -> String {
    match slot {
        ..1_000_000_000_000 => grouped(slot),
        _ => format!("…{:03},{:03}", slot / 1000 % 1000, slot % 1000),
    }
}

/// One character for each of the last slots of the cluster: applied, chosen or missing.
fn slots(node: &NodeView, last: u64) -> String {
    let (Some(applied), Some(chosen)) = (node.applied, node.chosen) else { return String::new() };
    let first = (last + 1).saturating_sub(SLOTS_SHOWN).max(1);
    let character = |slot| match slot {
        _ if slot <= applied => '█',
        _ if slot <= chosen => '▒',
        _ => '·',
    };
    (first..=last).map(character).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    fn drawn(width: u16, height: u16, first: u64) -> String {
        let node = |node, up, applied: u64| NodeView {
            node,
            up,
            state: if up { "voter" } else { "down" },
            chosen: up.then_some(first + 20),
            applied: up.then_some(first + applied),
            ballot: (first > 0).then(|| "1234.n2.567".to_owned()),
            write_us: first.min(1_234_560),
            ..NodeView::default()
        };
        let nodes = vec![node(1, true, 18), node(2, true, 20), node(3, false, 0)];
        let mut failover = Failover::default();
        failover.text = "node 1 → node 2 in 293 ms: n1 was silent".to_owned();
        let status = ClusterStatus {
            leader: Some(2),
            nodes,
            headline: "2 of 3 up, node 2 leads".to_owned(),
            failovers: vec![failover],
            ..ClusterStatus::default()
        };
        let leaders = [Some(1), None, Some(2)];
        let notes = ["17 increments".to_owned()];
        let picture = Picture { status: &status, leaders: &leaders, notes: &notes, help: "q quit" };
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| picture.draw(frame)).unwrap();
        terminal.backend().to_string()
    }

    #[test]
    fn picture_shows_leader_nodes_and_reasons() {
        let text = drawn(80, 24, 0);
        for part in [
            "2 of 3 up, node 2 leads",
            "node 1 → node 2 in 293 ms: n1 was silent",
            "last slots gaps round trip log write suspects",
            "████████▒▒",
            "down",
            "1 2",
            "17 increments",
            "q quit",
        ] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
    }

    #[test]
    fn a_narrow_terminal_loses_columns_and_cuts_no_value() {
        let text = drawn(80, 24, 123_456_789_000);
        for part in ["123,456,789,018", "1234.n2.567", "1234.56 ms", "suspects"] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
        assert!(!text.contains("last slots"), "{text}");
    }

    #[test]
    fn small_terminals_show_a_part_of_the_picture() {
        assert!(drawn(30, 5, 0).contains("node 2 leads"));
        drawn(1, 1, 0);
    }

    #[test]
    fn only_the_slots_of_a_restored_cluster_are_shortened() {
        assert_eq!(short_slot(1_234_567), "1,234,567");
        assert_eq!(short_slot(1_800_000_000_012_005), "…012,005");
    }
}
