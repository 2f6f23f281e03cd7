//! The HTML page of the report. It needs no other file, and has no script.

use clap::ValueEnum;
use maud::{DOCTYPE, Html, html};

use super::answers::Answer;
use super::figures::{CHANGES, STALL, suspicion_network};
use super::study::{Plan, Study};
use super::tables::{self, Table};
use super::{checks, real};
use crate::cluster::scenario::Scenario;
use crate::statistics::rounded;

const TITLE: &str = "Heartbeats or a failure detector?";

/// The page lists at most this many violations.
const VIOLATIONS_MAX: usize = 20;

/// `figures` are the SVG texts, in the order of the page.
pub fn render(
    study: &Study<'_>,
    answers: &[Answer],
    figures: &[String; 4],
) -> anyhow::Result<Html> {
    Ok(html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (TITLE) }
                style { (Html::from_already_escaped_const(include_str!("page.css"))) }
            }
            body {
                h1 { (TITLE) }
                (violations(&study.violations))
                (answers_section(study, answers))
                (figures_section(study, figures))
                (numbers_section(study))
                (checks_section(study)?)
                (method_section(study.plan))
            }
        }
    })
}

fn violations(violations: &[String]) -> Html {
    html! {
        @if !violations.is_empty() {
            p.alarm { (violations.len()) " runs failed a check. The numbers below leave them out." }
            pre { @for violation in violations.iter().take(VIOLATIONS_MAX) { (violation) "\n" } }
        }
    }
}

fn answers_section(study: &Study<'_>, answers: &[Answer]) -> Html {
    html! {
        p.note {
            "A policy is a failure detector and an order of campaigns. The policy heartbeat-random \
             is the adaptive detector with random campaigns, and heartbeat-ranked is the same \
             detector with ranked ones. Brackets hold 95 % intervals."
        }
        @for (results, answer) in study.networks.iter().zip(answers) {
            h3 { (results.network.name) }
            p.note { (results.network) }
            p { strong { (answer.headline) } }
            ul {
                @for reason in &answer.reasons {
                    li.alarm[reason.starts_with("Warning")] { (reason) }
                }
            }
            details { summary { "Lines for your nodes" } pre { (answer.policy.configuration()) } }
        }
    }
}

fn figures_section(
    study: &Study<'_>,
    [mistakes, parts, distribution, suspicion]: &[String; 4],
) -> Html {
    let [begin, end, _] = CHANGES;
    html! {
        h2 { "Mistakes against detection time" }
        p {
            "Each curve is one detector over the range of its parameter; lower and further left is \
             better. A curve ends with a dot at its first setting without a mistake. The dashed \
             line is the detection time of the default settings, at which the clusters run. \
             Curves coincide where the past says nothing about the next silence, as with \
             independent loss."
        }
        .wide { (Html::from_already_escaped(mistakes.clone())) }
        h2 { "Parts of the outage" }
        p {
            "The mean times after a crash of the leader: until another node suspects it, until its \
             lease has expired, until a quorum agrees and elects another node, until the first \
             slot of that node is chosen, and until a client has an answer."
        }
        .wide { (Html::from_already_escaped(parts.clone())) }
        h2 { "Distribution of outages" }
        .wide { (Html::from_already_escaped(distribution.clone())) }
        h2 { "Suspicion at a change of the network" }
        p {
            "One link of " (suspicion_network(study).network.name) ". From " (begin) " to " (end)
            " s it stalls ten times a second, for " (STALL.as_millis()) " ms on average. The line \
             shows each silence as a share of the limit that the detector had at that moment. \
             Above 1, the detector suspects a working peer."
        }
        .wide { (Html::from_already_escaped(suspicion.clone())) }
    }
}

fn numbers_section(study: &Study<'_>) -> Html {
    let scenarios = &study.plan.scenarios;
    html! {
        h2 { "Numbers" }
        p {
            "Detection time and mistakes come from the replay, all else from the clusters. \
             Needless changes are elections and resignations in the scenarios without a faulty \
             leader; those scenarios are harsher than daily life. An outage lasts from the crash \
             to the first answer of the next leader. A rate that begins with < had no event, and \
             is the end of its interval."
        }
        @if !scenarios.is_empty() {
            p {
                "The second table of each network shows the longest wait of a client, as a mean of "
                (study.plan.scenario_seeds()) " runs, and the changes of leader in these runs \
                 together. So few runs show only large differences."
            }
        }
        @for results in &study.networks {
            h3 { (results.network.name) }
            (table(&tables::policies(results)))
            @if !scenarios.is_empty() { (table(&tables::scenarios(results, scenarios))) }
        }
    }
}

fn checks_section(study: &Study<'_>) -> anyhow::Result<Html> {
    let losses = checks::mistakes_under_loss(study.plan.length)?;
    let real = real::compare(study)?;
    Ok(html! {
        h2 { "Checks against the outside" }
        p {
            "With independent loss p, the interval η, and k losses in a row needed, a fixed limit \
             makes (1 − p) p" sup { "k" } " / η mistakes per unit of time. Per hour, with p = "
            (checks::LOSS) ":"
        }
        (table(&tables::checks("k", &losses)))
        p {
            "The first of s uniform timers fires at 1 / (s + 1) of their range. Milliseconds from \
             the suspicion to the first random campaign, with election roles on links without \
             delay:"
        }
        (table(&tables::checks("followers s", &checks::first_campaigns())))
        p.note { "A formula agrees if it lies within 1.5 times the interval." }
        @if real.is_empty() {
            p {
                "Real processes were recorded only for the presets three-zones and three-regions, \
                 with their defaults."
            }
        } @else {
            p { "Real processes, from a recording that comes with this program. " (real::method()) }
            (table(&tables::real_processes(&real)))
            p {
                "Two things explain a difference. A fault falls at a random moment between two \
                 heartbeats, so the mean of a few dozen seeds can be some milliseconds off; the \
                 detection time of the replay has no such error. And virtual time has no \
                 processor time, no late timers, and no sync of more than 2 ms."
            }
        }
        p {
            "Thresholds of phi do not carry over from other systems. Here, phi uses the exact tail \
             of the normal distribution, and 8 means 5.6 deviations. Akka approximates that tail, \
             and its 8 means 5.2 deviations. Cassandra assumes an exponential distribution, and \
             its 8 means 18 mean intervals."
        }
    })
}

fn method_section(plan: &Plan) -> Html {
    let hours = rounded(plan.length.as_secs_f64() / 3600.0);
    html! {
        h2 { "Method" }
        p {
            "The replay passes " (hours) " hours of simulated heartbeats of each network to each \
             detector, one every 50 ms. A mistake is a suspicion on one link; a change of leader \
             needs the suspicion of a quorum. The detection time is the mean over all moments of \
             a crash. Each detector is tuned to the detection time that the adaptive one has by \
             default."
        }
        p {
            "The clusters are complete nodes over QUIC, in virtual time, with three clients and \
             all checkers. Each policy meets " (plan.seeds) " crashes. A seed gives every policy \
             the same links and faults, and differences are taken seed by seed. The leader and \
             the moment of the fault are the same too, unless the network disturbs the warm-up. \
             Leases last at least " (plan.settings.lease_ms) " ms, and clients leave a silent node \
             after " (plan.settings.patience_ms) " ms. Election messages are the heartbeats and \
             campaigns of all nodes in the seconds after a crash."
        }
        p {
            "Each interval stands alone, so about one in twenty shows a difference by chance. The \
             networks are models: for your own, use " code { "leadership record" } " or "
            code { "ping" } ", and " code { "leadership replay" } "."
        }
        ul {
            @for scenario in plan.scenarios.iter().filter_map(Scenario::to_possible_value) {
                li {
                    (scenario.get_name()) ": "
                    @let help = scenario.get_help().map(ToString::to_string).unwrap_or_default();
                    (help.split(" (also").next().unwrap_or_default())
                }
            }
        }
    }
}

fn table(rows: &Table) -> Html {
    html! {
        .wide {
            table {
                tr { @for title in &rows[0] { th { (title) } } }
                @for row in &rows[1..] { tr { @for cell in row { td { (cell) } } } }
            }
        }
    }
}
