//! The compiler names the remedy for the usual mistakes, and the remedy compiles.

use assert_cmd::Command;
use paxos_tests::processes::binary::rustc_flags;

/// `Entries` is a service on ordered keys, `SqlText` one on SQLite, and `Store` one on redb.
const IMPORTS: &str = "
    use disk_kv::{Entries, Store};
    use paxos_actors::{*, http::*};
    use paxos_kv::KvStore;
    use paxos_sqlite::SqlStore;
    use sql::SqlText;
    type Sql = OnDisk<SqlStore<SqlText>>;
";

/// The errors in some statements. Lines of source code are left out, so that they match no remedy.
fn errors(statements: &str) -> String {
    let text = compile(&format!("{IMPORTS} fn check(node: NodeOf<Sql>) {{\n{statements};\n}}"));
    let is_source = |line: &str| line.trim_start().starts_with(|c: char| c.is_ascii_digit());
    text.lines().filter(|line| !is_source(line)).collect::<Vec<_>>().join("\n")
}

/// All that the compiler says about a library with this source.
pub fn compile(source: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let output = Command::new(std::env::var_os("RUSTC").unwrap_or("rustc".into()))
        .args(["-", "--edition=2024", "--crate-type=lib", "--emit=metadata", "-Awarnings"])
        .args(rustc_flags())
        .arg("--out-dir")
        .arg(folder.path())
        .write_stdin(source)
        .output()
        .unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.success(), text.is_empty(), "{text}");
    text
}

/// With `wrong` in place of `$`, the first error has the remedy. With `right`, there is none.
#[track_caller]
fn assert_remedy(code: &str, wrong: &str, remedy: &str, right: &str) {
    let found = errors(&code.replace('$', wrong));
    assert!(found.split("\nerror").next().unwrap().contains(remedy), "{code}, {wrong}:\n{found}");
    assert_eq!(errors(&code.replace('$', right)), "");
}

#[test]
fn a_service_without_its_store_is_explained_at_every_entry() {
    for code in [
        "paxos_app::main::<$>()",
        "paxos_app::program::<$>()",
        "Node::<$>::builder(\"cluster.toml\", NodeId(1))",
        "ClientOf::<$>::from_cluster_file(\"cluster.toml\")",
        "fn handler(_: HttpCallerOf<$>) {}",
    ] {
        assert_remedy(code, "SqlText", "`OnDisk<SqlStore<SqlText>>`", "Sql");
    }
}

#[test]
#[ignore = "slow"]
fn each_missing_or_wrong_wrapper_is_named() {
    let (keys, sql) = ("OnDisk<KvStore<Entries>>", "OnDisk<SqlStore<SqlText>>");
    for (wrong, right) in [
        ("Store", "OnDisk<Store>"),
        ("Entries", keys),
        ("KvStore<Entries>", keys),
        ("OnDisk<Entries>", keys),
        ("OnDisk<SqlStore<Entries>>", keys),
        ("OnDisk<SqlText>", sql),
        ("OnDisk<KvStore<SqlText>>", sql),
    ] {
        assert_remedy("paxos_app::main::<$>()", wrong, &format!("write `{right}`"), right);
    }
}

#[test]
fn a_route_is_told_how_to_read_and_answer_a_plain_value() {
    let route =
        |handler| format!("paxos_app::program::<Sql>().route(Method::GET, \"/\", {handler})");
    let (input, output) = (route("async |_, _: $| Ok(\"\")"), route("async |_, ()| Ok($)"));
    assert_remedy(&input, "u64", "write `web::Path<u64>`", "web::Path<u64>");
    assert_remedy(&output, "7u64", "return `Ok(web::Json(value))`", "web::Json(7u64)");
}

#[test]
fn the_types_of_another_service_are_refused() {
    let other = "OnDisk<Store>";
    let command = "|command: &<$ as StateMachine>::Command| { node.client().execute(command); }";
    assert_remedy(command, other, "expected `&SqlCommand`", "Sql");
    assert_remedy("node.lead(async |_: ClientOf<$>, _| ())", other, "SqlStore<SqlText>", "Sql");
}
