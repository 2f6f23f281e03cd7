//! Generates schemas and statements, including senseless ones. They use few names, so that most of
//! them refer to something that exists.

use paxos_core::Random;
use paxos_sqlite::internal::{FUNCTIONS, PRAGMAS};

use crate::bare_store::{list, numbers};

/// A line with several statements is one command. `$X` stands for a random part: see `part`.
const DEFINITIONS: &[&str] = &[
    "CREATE TABLE $T (a $D, b $D, c $D)",
    "CREATE TABLE $T (a INTEGER PRIMARY KEY AUTOINCREMENT, b $D, c $G)",
    "CREATE TABLE $T (c $G, a $D, b $D, UNIQUE ($C $K, $C))",
    "CREATE TABLE $T (a $D, b $D, c $G, PRIMARY KEY (b $K DESC, a, b)) WITHOUT ROWID",
    "CREATE TABLE $T (a ANY, b ANY PRIMARY KEY, c ANY $G) STRICT",
    "CREATE TABLE $T (a INTEGER PRIMARY KEY DESC, b $D, c, $M)",
    "CREATE VIRTUAL TABLE $T USING fts5(a, b, c $F)",
    "CREATE VIRTUAL TABLE $T USING fts5(a, b UNINDEXED, c, $M $F)",
    "CREATE VIRTUAL TABLE $T USING rtree(a, b, c)",
    "CREATE VIRTUAL TABLE $T USING rtree_i32(id, a, c, +b, +$N)",
];

const SCHEMA_CHANGES: &[&str] = &[
    "CREATE TABLE $N AS SELECT $E, * FROM $T",
    "CREATE VIRTUAL TABLE $N USING fts5vocab($T, instance)",
    "CREATE VIEW $N AS SELECT $E AS a, b, c FROM $T",
    "CREATE VIEW $N AS SELECT a, a, a, a, a, a, a, b FROM $T",
    "CREATE VIEW $N (a, b, c) AS SELECT name, type, cid FROM pragma_table_xinfo('v')",
    "CREATE INDEX $N ON $T ($E $K, $C DESC)",
    "CREATE UNIQUE INDEX $N ON $T ($C $K) WHERE $E",
    "CREATE INDEX $N ON $I (id)",
    "CREATE TRIGGER $N AFTER INSERT ON $T BEGIN UPDATE $O $T SET $C = $E; END",
    "CREATE TRIGGER $N BEFORE UPDATE ON $T BEGIN INSERT INTO $T (a) VALUES (old.b); END",
    "CREATE TRIGGER $N BEFORE DELETE ON $T BEGIN SELECT RAISE(ROLLBACK, $V) WHERE $V; END",
    "CREATE TRIGGER $N AFTER INSERT ON $I BEGIN DELETE FROM $T; END",
    "CREATE TRIGGER $N INSTEAD OF INSERT ON v BEGIN DELETE FROM $T WHERE $E; END",
    "ALTER TABLE $T ADD COLUMN $N $D",
    "ALTER TABLE $T ADD COLUMN d $Y NOT NULL DEFAULT ($V)",
    "ALTER TABLE $T ADD COLUMN d $Y $G",
    "ALTER TABLE $T DROP COLUMN $C",
    "ALTER TABLE $T RENAME $C TO $N",
    "ALTER TABLE $T RENAME TO $N",
    "ALTER TABLE $T RENAME TO $I",
    "ALTER TABLE $I ADD COLUMN d $D",
    "ALTER TABLE $T ALTER COLUMN $C SET NOT NULL",
    "ALTER TABLE $T ADD CONSTRAINT $N CHECK ($E)",
    "CREATE TABLE $I (a $D)",
    "DROP TABLE $T",
    "DROP TABLE $I",
    "DROP VIEW $N",
    "REINDEX",
];

const INSERTS: &[&str] = &[
    "INSERT $O INTO $T (a, b) VALUES ($V, $V), (NULL, 'red fox')",
    "INSERT $O INTO $T (b, a) VALUES ($V, -random() % 9) RETURNING *",
    "$R INSERT $O INTO $T (a, b) SELECT -i, 'red ' || i || $V FROM n",
];

const OTHERS: &[&str] = &[
    "INSERT $O INTO $T SELECT * FROM $T",
    "INSERT $O INTO $T (a, b) SELECT $E, $E FROM $T",
    "INSERT INTO $S ($S) VALUES ($X)",
    "INSERT INTO $S ($S, rank) VALUES ($X, $V)",
    "INSERT INTO $S ($S, rowid, a, b) VALUES ('delete', 1, $V, 'red fox')",
    "UPDATE $O $T SET $C = $E WHERE $E",
    "UPDATE $O $T SET rowid = rowid + $V, b = $E",
    "UPDATE sqlite_sequence SET seq = $V",
    "DELETE FROM $T WHERE $E RETURNING *",
    "DELETE FROM $I",
    "SELECT $E, * FROM $T ORDER BY $C $K LIMIT 9",
    "SELECT a, typeof(b), $E FROM $T WHERE $C >= $V GROUP BY $C",
    "SELECT $A($E) OVER (ORDER BY $C ROWS 1 PRECEDING) FROM $T",
    "SELECT count(*) FROM $T AS x, $T AS y, $T AS z WHERE x.a < y.b",
    "SELECT $S, rank FROM $S($Q)",
    "SELECT snippet($S, -1, $V, $V, '', 3), highlight($S, 1, $V, '') FROM $S($Q) ORDER BY rank",
    "SELECT * FROM $N",
    "SELECT * FROM $I",
    "SELECT * FROM pragma_$P('v')",
    "PRAGMA $P($T)",
    "SELECT * FROM json_tree($V)",
    "SELECT rowid, name, rootpage FROM sqlite_master",
    "SELECT rowid, * FROM sqlite_temp_master",
];

/// A source of SQL texts.
pub struct OddSql {
    random: Random,
    tables: [String; 3],
    /// The table that `$S` means in the present statement.
    same: usize,
    /// The further columns of a wide table. Most seeds have few, because many take long.
    columns: usize,
    earlier: Vec<String>,
}

impl OddSql {
    /// The same seed gives the same texts.
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let length = [1, 1, 1, 900, 2100, 4090, 17_000][random.below(7) as usize];
        let tables = ["t".to_owned(), "u".to_owned(), "w".repeat(length)];
        let columns = [120, 120, 600, 780, 780, 1990]
            .get(random.below(30) as usize)
            .map_or(2, |count| *count);
        OddSql { random, columns, tables, same: 0, earlier: Vec::new() }
    }

    /// The next command. The first ones create tables, and some repeat an earlier one.
    pub fn command(&mut self) -> String {
        let count = self.earlier.len();
        let text = match self.below(10) {
            _ if count < 6 => {
                let template = self.pick(DEFINITIONS).replace("$T", &self.tables[count % 3]);
                self.expand(&template)
            }
            0 | 1 => {
                let index = count - 1 - self.below(6);
                self.earlier[index].clone()
            }
            2 => format!("{}; {}", self.statement(), self.statement()),
            _ => self.statement(),
        };
        self.earlier.push(text.clone());
        text
    }

    fn statement(&mut self) -> String {
        self.same = self.below(3);
        let templates = match self.below(16) {
            0 => DEFINITIONS,
            1..6 => SCHEMA_CHANGES,
            6..10 => INSERTS,
            _ => OTHERS,
        };
        let template = self.pick(templates);
        self.expand(template)
    }

    fn expand(&mut self, template: &str) -> String {
        let mut text = String::new();
        let mut rest = template;
        while let Some((before, after)) = rest.split_once('$') {
            let (kind, after) = after.split_at(1);
            text += before;
            text += &self.part(kind);
            rest = after;
        }
        text + rest
    }

    fn part(&mut self, kind: &str) -> String {
        let choices = match kind {
            "$" => return "$".to_owned(),
            "S" => return self.tables[self.same].clone(),
            "T" => return self.tables[self.random.below(3) as usize].clone(),
            "L" => return "l".repeat(self.pick(&[300, 1200, 4000, 4100, 20_000, 70_000])),
            "M" => {
                return list(self.columns, |index| format!("m{index}"));
            }
            "R" => return numbers(self.pick(&[3, 3, 40, 400])),
            "P" => return self.pick(&PRAGMAS).to_owned(),
            "A" => {
                let names = FUNCTIONS.iter().flat_map(|(_, names)| names.split(' '));
                return format!("\"{}\"", self.pick(&names.collect::<Vec<_>>()));
            }
            // Names of new objects, of inner tables, and of columns.
            "N" => "v;v;v;d;i;V;$T;$L;\"a \"\"b\";\"\";[é'];rowid;rank;json_each;nocase",
            "I" => "$T_data;$T_content;$T_config;$T_docsize;$T_idx;$T_node;$T_rowid",
            "C" => "a;a;a;b;b;b;c;c;d",
            // Collations, types, rules for conflicts, and definitions of columns.
            "K" => ";;COLLATE NOCASE;COLLATE RTRIM",
            "Y" => ";;INT;TEXT;REAL;NUMERIC;BLOB",
            "O" => ";;OR IGNORE;OR REPLACE;OR ROLLBACK;OR FAIL",
            "D" => {
                "$Y;$Y;$Y $K;$Y $K UNIQUE;$Y UNIQUE ON CONFLICT REPLACE;$Y DEFAULT ($V);\
                 NOT NULL ON CONFLICT IGNORE;CHECK ($E NOT NULL);REFERENCES $T ON DELETE CASCADE;\
                 REFERENCES $T (b) DEFERRABLE INITIALLY DEFERRED"
            }
            "G" => ";AS ($E);AS ($E) STORED;AS ($E) STORED UNIQUE;$K AS ($E) NOT NULL",
            // Options, special commands and searches of FTS5.
            "F" => {
                ";;, content = '';, content = $T;, content = v;, prefix = '1 2';, detail = none;\
                 , content = '', contentless_delete = 1;, tokenize = trigram;, tokenize = porter;\
                 , columnsize = 0;, $L"
            }
            "X" => {
                "'rebuild';'optimize';'delete-all';'integrity-check';'merge';'pgsz';'rank';\
                 'automerge';'secure-delete';'hashsize'"
            }
            "Q" => "'red';'red';'r* OR fox';'NEAR(red fox)';'*id';'*reads';$V",
            // Values and expressions.
            "V" => {
                "0;1;2;40;-1.5;1.0;9e999;9223372036854775807;NULL;CAST(NULL AS INT);'';'1';'A ';\
                 'a';'red hen';'%a%';'now';'$$.a';'{\"a\":[1,{}]}';x'00ff';'$L';zeroblob(5000);\
                 CAST(x'ff00' AS TEXT);json('[1]');'bm25(2)'"
            }
            "E" => {
                "a;b;$C;$C;$C;$V;$V;$A($E);$A($E);$A($C, $V);$A($C, $V, $E);($E || $E);($C + $E);\
                 ($E GLOB $C);($C LIKE $V);($E $K = $E);($C IS NULL);typeof($E);CAST($E AS TEXT)"
            }
            other => unreachable!("no template has ${other}"),
        };
        let template = self.pick(&choices.split(';').collect::<Vec<_>>());
        self.expand(template)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn below(&mut self, end: usize) -> usize {
        self.random.below(end as u64) as usize
    }
}
