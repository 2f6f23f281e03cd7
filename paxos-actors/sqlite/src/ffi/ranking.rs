//! `bm25()` with the same result on every processor. SQLite's takes its logarithm from the C
//! library. The formula is that of <https://sqlite.org/fts5.html#the_bm25_function>.

use super::search_hit::{HitResult, SearchHit};

const K1: f64 = 1.2;
const B: f64 = 0.75;

/// The rarity of a phrase that half of the rows or more contain.
const RARITY_MIN: f64 = 1e-6;

struct SearchStatistics {
    mean_tokens: f64,
    /// The inverse document frequency of each phrase.
    rarities: Vec<f64>,
}

/// `weights` has those of the first columns. SQLite's own function must not run in the same search.
pub(super) unsafe fn bm25(hit: &SearchHit<'_>, weights: &[f64]) -> HitResult<f64> {
    // SAFETY: only this function stores a value for the search.
    let statistics = unsafe { hit.cached(|| SearchStatistics::of(hit)) }?;
    let saturation = K1 * (1.0 - B + B * f64::from(hit.tokens()?) / statistics.mean_tokens);
    let mut score = 0.0;
    for (phrase, rarity) in (0..).zip(&statistics.rarities) {
        let mut frequency = 0.0;
        hit.occurrences(phrase, |column| frequency += weights.get(column).unwrap_or(&1.0))?;
        score += rarity * (frequency * (K1 + 1.0) / (frequency + saturation));
    }
    Ok(-score)
}

impl SearchStatistics {
    fn of(hit: &SearchHit<'_>) -> HitResult<Self> {
        let rows = hit.rows_of_table()? as f64;
        let mean_tokens = hit.tokens_of_table()? as f64 / rows;
        let mut rarities = Vec::new();
        for phrase in 0..hit.phrases() {
            let matching = hit.rows_with(phrase)? as f64;
            let rarity = libm::log((rows - matching + 0.5) / (matching + 0.5));
            rarities.push(if rarity <= 0.0 { RARITY_MIN } else { rarity });
        }
        Ok(SearchStatistics { mean_tokens, rarities })
    }
}
