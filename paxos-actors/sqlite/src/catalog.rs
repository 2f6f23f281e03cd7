//! Classifies all functions, modules and pragmas of SQLite. A test compares this with the lists of
//! SQLite itself, and `sql-check costs` measures each entry.

use std::ffi::CStr;

/// The modules of virtual tables. SQLite adds `json_each` and `json_tree`, also with `jsonb`, at
/// their first use. Each of their rows takes a step.
pub const MODULES: [&CStr; 4] = [c"fts5", c"fts5vocab", c"rtree", c"rtree_i32"];

/// These pragmas show only the schema.
pub const PRAGMAS: [&str; 6] =
    ["table_info", "table_xinfo", "index_list", "index_info", "index_xinfo", "foreign_key_list"];

/// The names in each class, with spaces between them.
pub const FUNCTIONS: [(FunctionClass, &str); 15] = [
    (
        FunctionClass::Instruction,
        "abs avg coalesce count cume_dist dense_rank first_value fts5_get_locale fts5_insttoken \
         fts5_source_id if ifnull iif lag last_insert_rowid last_value lead likelihood likely \
         nth_value ntile octet_length percent_rank rank row_number rtreedepth rtreenode \
         sqlite_version sum total typeof unicode unlikely zeroblob",
    ),
    (
        FunctionClass::Linear,
        "-> ->> char concat concat_ws current_date current_time current_timestamp date datetime \
         group_concat hex json json_array json_array_length json_error_position json_group_array \
         json_group_object json_object json_quote json_type json_valid jsonb julianday length \
         lower max min nullif quote round sign soundex strftime string_agg substr substring time \
         timediff unistr unistr_quote unixepoch upper",
    ),
    (FunctionClass::Expanding, "format json_pretty printf"),
    (FunctionClass::JsonbBuilder, "jsonb_array jsonb_object"),
    (FunctionClass::JsonbAggregate, "jsonb_group_array jsonb_group_object"),
    (
        FunctionClass::JsonPaths,
        "json_array_insert json_extract json_insert json_remove json_replace json_set \
         jsonb_array_insert jsonb_extract jsonb_insert jsonb_remove jsonb_replace jsonb_set",
    ),
    (FunctionClass::JsonPatch, "json_patch jsonb_patch"),
    (FunctionClass::Pattern, "glob like"),
    (FunctionClass::Quadratic, "instr ltrim replace rtrim trim unhex"),
    (FunctionClass::FullText, "bm25 highlight snippet"),
    (FunctionClass::Seeded, "random randomblob"),
    (
        FunctionClass::Mathematical,
        "acos acosh asin asinh atan atan2 atanh ceil ceiling cos cosh degrees exp floor ln log \
         log10 log2 mod pi pow power radians sin sinh sqrt tan tanh trunc",
    ),
    (FunctionClass::WithoutEffect, "fts5 sqlite_log"),
    (FunctionClass::Placeholder, "match matchinfo offsets optimize"),
    (
        FunctionClass::Refused,
        "changes fts3_tokenizer fts5_locale load_extension rtreecheck sqlite_compileoption_get \
         sqlite_compileoption_used sqlite_source_id subtype total_changes",
    ),
];

/// Why a function is deterministic and bounded in a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FunctionClass {
    /// It costs about as much as an instruction that copies its arguments.
    Instruction,
    /// It reads each argument once. Many arguments count further steps.
    Linear,
    /// Like `Linear`, but short arguments can give the longest allowed result.
    Expanding,
    /// Like `Linear`, but SQLite checks the length of its result only at the end.
    JsonbBuilder,
    /// The same for an aggregate.
    JsonbAggregate,
    /// It reads its document once for each path.
    JsonPaths,
    /// It compares each key of the patch with all others.
    JsonPatch,
    /// It compares each byte of a pattern with each byte of a text.
    Pattern,
    /// It compares each byte of one argument with each byte of the others.
    Quadratic,
    /// Its work grows with the occurrences of the phrases in a row.
    FullText,
    /// The store replaces it, and takes the seed from the log.
    Seeded,
    /// The store provides it, with the same result on every processor.
    Mathematical,
    /// It returns NULL.
    WithoutEffect,
    /// It fails, unless a virtual table takes the call.
    Placeholder,
    /// It fails, because it could differ between nodes.
    Refused,
}

impl FunctionClass {
    /// The class of a function; `None` if it is unknown.
    pub fn of(name: &str) -> Option<Self> {
        let has_name = |names: &str| names.split(' ').any(|known| known.eq_ignore_ascii_case(name));
        FUNCTIONS.iter().find(|(_, names)| has_name(names)).map(|(class, _)| *class)
    }

    /// Whether the built-in function reports its work before each call.
    pub(crate) fn is_metered(self) -> bool {
        use FunctionClass::*;
        matches!(
            self,
            Linear
                | Expanding
                | JsonbBuilder
                | JsonbAggregate
                | JsonPaths
                | JsonPatch
                | Pattern
                | Quadratic
        )
    }
}
