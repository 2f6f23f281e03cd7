//! No cell of a table in the manual holds a paragraph.

use crate::links::{documents, findings};
use crate::markdown;
use crate::repository::{assert_none, root};

const CELL_WORDS_MAX: usize = 30;

fn long_cells(text: &str) -> Vec<String> {
    let mut cells = markdown::all_cells(text);
    cells.retain(|cell| cell.split_whitespace().count() > CELL_WORDS_MAX);
    cells
}

#[test]
fn every_cell_in_the_manual_is_short() {
    let mut pages = documents();
    pages.retain(|path| path.starts_with(root().join("docs")) || *path == root().join("README.md"));
    assert!(pages.len() > 30, "the pages were not found: {pages:?}");
    assert_none("cells with too many words", &findings(&pages, |_, text| long_cells(text)));
}

#[test]
fn long_cells_are_found() {
    let full = "word ".repeat(CELL_WORDS_MAX);
    assert!(long_cells(&format!("| {full}| {full}|\n\n{full}more")).is_empty());
    assert!(long_cells(&format!("```\n| {full}more |\n```")).is_empty());
    assert_eq!(long_cells(&format!("| short | {full}more |")), [format!("{full}more")]);
    assert_eq!(long_cells(&format!("  | {full}\\| more |")).len(), 1);
}
