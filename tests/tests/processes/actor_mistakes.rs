//! Each mistake in an actor gets an error that points at its token, and names the remedy.

use crate::compiler_messages::compile;

/// The options of the actor, its items, and a part of the error. `@` precedes the token.
const MISTAKES: &[(&str, &str, &str)] = &[
    ("", "#[command] fn put(&mut self, key: @&str) {}", "an argument is owned: write `String`"),
    ("", "#[command] fn put(&mut self, keys: @&[u8]) {}", "write `Vec<u8>`"),
    ("", "#[command] fn put(&mut self, key: @Option<&str>) {}", "write an owned, concrete type"),
    ("", r#"#[query] fn get(&self) -> @&str { "" }"#, "a result is owned: write `String`"),
    ("", "#[command] @async fn put(&mut self) {}", "remove `async`"),
    ("", "#[command] fn put@<T>(&mut self) {}", "fixed types"),
    ("", "#[command] fn put(&mut self, @(a, b): (u8, u8)) {}", "write a plain name"),
    ("", "#[command] fn put(&mut self, context: @Context) {}", "write `&mut Context`"),
    ("", "#[command] fn put(&mut self, @caller: String) {}", "choose another name"),
    ("", "#[command] fn put(@self) {}", "write `&mut self`"),
    ("", "#[query] fn get(@&mut self) {}", "write `&self`"),
    ("", "#[query] fn get(&self, context: @&mut Context) {}", "take `&AccessContext` or `&Time`"),
    ("", "#[query] fn get(&self, @read: bool) {}", "selects the read level"),
    ("", "#[command(since = @2)] fn put(&mut self) {}", "give it `version = 2`"),
    ("version = 2", "#[command] fn put(#[since(2)] memo: @String) {}", "write `Option<String>`"),
    ("encoding = Compact", "#[command] fn put(#[since(@1)] memo: Option<u8>) {}", "add a method"),
    ("", "#[command(unit_variant)] fn put(@key: u8) {}", "add a method instead"),
    ("", r#"#[command(internal, http = @"POST /a")] fn put() {}"#, "remove this path"),
    ("", r#"const @A: paxos_app::Outbox<u8> = paxos_app::Outbox::new("");"#, "with `#[outbox]`"),
    ("", "#[command(@alow = true)] fn put() {}", "expected `allow`"),
    ("", "#[command(allow = true, @allow = false)] fn put() {}", "occurs twice"),
    ("", "#[command(allow = true)] fn put() {} #[query] fn @get() {}", "add `allow = ...`"),
    (
        "",
        "#[command(allow = true)] fn put() {} #[topic] const @A: Topic<u8> = Topic::new(\"\");",
        "add `allow",
    ),
    ("", r#"const @A: Topic<u8> = Topic::new("");"#, "mark this constant with `#[topic]`"),
    (
        "",
        r#"#[command] fn put() {} #[query(name = "put")] fn @get() {}"#,
        "`put` has the same name",
    ),
    ("", r#"#[command(name = @"a b")] fn put() {}"#, "only ASCII letters"),
    ("", r#"#[command(http = @"POST /a/{id}")] fn put(key: u8) {}"#, "no argument `id`"),
    ("", r#"#[command(http = @"GET /a")] fn put() {}"#, "a command needs `POST`"),
    ("", r#"#[query(http = @"GET /metrics")] fn get() {}"#, "every node has this path"),
    (
        "",
        r#"#[query(http = "GET /{a}")] fn a(a: u8) {} #[query(http = @"GET /{b}")] fn b(b: u8) {}"#,
        "this path",
    ),
    ("", "#[command] @#[cfg(unix)] fn put() {}", "every build must have the same methods"),
    ("", "#[command] fn put(keys: @&mut KvTransaction) {}", "give the actor `store = KvStore`"),
    (
        "store = KvStore",
        "#[command] fn put(@&mut self) -> Refusable {}",
        "take `&mut KvTransaction`",
    ),
    (
        "store = KvStore",
        "#[query] fn get(_: @&mut KvTransaction) -> Refusable {}",
        "take `&KvReader`",
    ),
    ("store = @Sled", "", "write `KvStore` or `SqlStore`"),
    ("", "#[gauge] fn size(&self, unit: @u8) -> u8 { unit }", "a gauge reads only the state"),
];

/// The macro cannot see these. The compiler reports them, with further errors after the first.
const WRONG_TYPES: &[(&str, &str, &str)] = &[
    ("", "#[command] fn put(&mut self, value: @Plain) {}", "this needs `#[data]`"),
    ("", "#[query] fn get(&self) -> @Result<u8, Plain> { Ok(1) }", "this needs `#[data]`"),
    ("", "#[gauge] fn size(&self) -> @String { String::new() }", "return a number"),
    ("store = KvStore", "#[command] fn put() -> @u8 { 1 }", "return `Result<T, Rollback<E>>`"),
    (
        "",
        "#[topic] const A: Topic<u8> = Topic::new(\"a\"); \
         #[topic] const @B: Topic<u8> = Topic::new(\"a\");",
        "another topic has this prefix",
    ),
    ("", "#[command(allow = @user == 1)] fn put(&mut self) {}", "cannot find value `user`"),
];

const IMPORTS: &str = "use paxos_app::*; use paxos_kv::{KvStore, KvTransaction}; struct Plain; \
                       type Refusable = Result<(), ServiceRefusal>;";

/// An actor in a module of its own, on one line.
fn actor((options, items, _): (&str, &str, &str), number: usize) -> String {
    let items = items.replace("Refusable {}", "Refusable { Ok(()) }");
    format!(
        "mod m{number} {{ {IMPORTS} #[data] #[derive(Default)] pub struct A; \
         #[actor(name = \"a\", {options})] impl A {{ {items} }} }}"
    )
}

/// The errors about these lines. Each is paired with the one line that it points at.
fn assert_errors(lines: &[(String, &str)], errors: &[&str]) {
    for (number, (line, remedy)) in (1..).zip(lines) {
        let place = format!("<anon>:{number}:{}\n", line.find('@').unwrap() + 1);
        let is_found = errors.iter().any(|error| error.contains(&place) && error.contains(remedy));
        assert!(is_found, "{line}\n{}", errors.join("\nerror"));
    }
}

fn errors_in(text: &str) -> Vec<&str> {
    let errors = text.strip_prefix("error").unwrap_or(text).split("\nerror");
    errors.filter(|error| !error.starts_with(": aborting")).collect()
}

#[test]
#[ignore = "slow"]
fn each_mistake_has_one_error_at_its_token() {
    let mut lines: Vec<_> =
        MISTAKES.iter().enumerate().map(|(number, case)| (actor(*case, number), case.2)).collect();
    lines.extend([
        (
            "#[paxos_app::data] enum E { #[status(@500)] A }".into(),
            "write 400, 403, 404, 409 or 410",
        ),
        (
            "struct G<T>(T); #[paxos_app::actor(name = \"g\")] impl<T> @G<T> {}".into(),
            "without generics",
        ),
        (
            "#[paxos_app::data] #[derive(Default)] struct N; @#[paxos_app::actor] impl N {}".into(),
            "add `name",
        ),
        ("@#[paxos_app::actor(name = \"s\")] struct S;".into(), "on the `impl`"),
    ]);
    let source: Vec<_> = lines.iter().map(|(line, _)| line.replace('@', "")).collect();
    let text = compile(&source.join("\n"));
    let errors = errors_in(&text);
    assert_errors(&lines, &errors);
    assert_eq!(errors.len(), lines.len(), "{text}");
}

#[test]
fn the_first_error_about_a_wrong_type_has_the_remedy() {
    let nested = "enum Plain { A } #[paxos_app::data] struct Outer { inner: @Plain }".to_owned();
    let cases = WRONG_TYPES.iter().map(|case| (actor(*case, 0), case.2));
    for (line, remedy) in cases.chain([(nested, "this needs `#[data]`")]) {
        let text = compile(&line.replace('@', ""));
        assert_errors(&[(line, remedy)], &errors_in(&text)[..1]);
    }
}
