//! A marked method of an actor.

use quote::ToTokens;
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{
    Attribute, Expr, FnArg, Ident, ImplItemFn, LitBool, LitInt, LitStr, Pat, PatType, ReturnType,
    Signature, Type, parse_quote, parse_quote_spanned,
};

use crate::marks::{self, Mistakes};
use crate::route::MethodRoute;

/// The mark of a method.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    Command,
    Query,
    Gauge,
}

/// Where the state of an actor is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Storage {
    Memory,
    Keys,
    Sqlite,
}

/// A command, a query or a gauge.
pub(crate) struct Method {
    pub(crate) mark: Mark,
    pub(crate) function: Ident,
    /// The name in paths, subcommands and metrics.
    pub(crate) name: String,
    /// The name of its message and of its variants in Rust.
    pub(crate) variant: Ident,
    /// The variant of its answer, if that has another name.
    pub(crate) answer: Option<Ident>,
    pub(crate) doc: String,
    pub(crate) parameters: Vec<Parameter>,
    /// The return type, as it is written.
    pub(crate) output: Type,
    pub(crate) since: u32,
    pub(crate) allow: Option<Expr>,
    pub(crate) route: Option<MethodRoute>,
    pub(crate) adds_data: bool,
    pub(crate) is_internal: bool,
    /// Whether its variant has no braces, as in the enum of a service that has become an actor.
    pub(crate) is_unit_variant: bool,
}

/// What a method gets in one position.
pub(crate) enum Parameter {
    /// `self`, or the transaction or the reader of a store.
    State,
    Context,
    Caller,
    Time,
    Argument(Box<Argument>),
}

/// A field of a message.
pub(crate) struct Argument {
    pub(crate) ident: Ident,
    /// The name in JSON and in the self-describing encoding.
    pub(crate) name: String,
    pub(crate) of_type: Type,
    pub(crate) doc: String,
    pub(crate) since: Option<u32>,
}

/// What the options of an actor mean for its methods.
#[derive(Clone, Copy)]
pub(crate) struct MethodRules {
    pub(crate) storage: Storage,
    pub(crate) version: u32,
    pub(crate) is_compact: bool,
}

#[derive(Default)]
struct MethodOptions {
    allow: Option<Expr>,
    since: Option<LitInt>,
    name: Option<LitStr>,
    http: Option<LitStr>,
    answer: Option<Ident>,
    adds_data: Option<LitBool>,
    is_internal: bool,
    is_unit_variant: bool,
}

impl Method {
    /// Removes the marks of a function and of its parameters. `None` if it has no mark.
    pub(crate) fn take_from(
        function: &mut ImplItemFn,
        rules: MethodRules,
        mistakes: &mut Mistakes,
    ) -> Option<Self> {
        let (mark, attribute) = take_mark(&mut function.attrs, mistakes)?;
        let options = MethodOptions::read(mark, &attribute, mistakes);
        check_signature(&function.sig, mistakes);
        for condition in function.attrs.iter().filter(|other| other.path().is_ident("cfg")) {
            mistakes.add(condition, "every build must have the same methods: remove this");
        }
        let mut parameters = Vec::new();
        for input in &mut function.sig.inputs {
            parameters.push(Parameter::take_from(input, mark, rules, mistakes));
        }
        let ident = &function.sig.ident;
        let since = options.since.and_then(|since| rules.since(&since, mistakes));
        let mut method = Method {
            mark,
            function: ident.clone(),
            name: marks::public_name(ident, options.name.as_ref(), mistakes),
            variant: variant_of(ident, mistakes),
            answer: options.answer,
            doc: marks::doc_of(&function.attrs),
            parameters,
            output: match &function.sig.output {
                ReturnType::Default => parse_quote_spanned!(ident.span()=> ()),
                ReturnType::Type(_, output) => owned(output, "a result", mistakes),
            },
            since: since.unwrap_or(1),
            allow: options.allow,
            is_internal: options.is_internal,
            route: None,
            adds_data: options.adds_data.is_none_or(|adds_data| adds_data.value),
            is_unit_variant: options.is_unit_variant,
        };
        if let Some(argument) = method.arguments().next()
            && method.is_unit_variant
        {
            mistakes.add(&argument.ident, "a unit variant has no arguments: add a method instead");
        }
        let names: Vec<_> = method.arguments().map(|argument| argument.name.as_str()).collect();
        for (index, argument) in method.arguments().enumerate() {
            if names[..index].contains(&argument.name.as_str()) {
                mistakes.add(&argument.ident, "another argument has this name: choose a new one");
            }
        }
        if let Some(http) = options.http.as_ref().filter(|_| method.is_internal) {
            mistakes.add(http, "no caller reaches an internal command: remove this path");
        }
        let parse = |http| mistakes.ok(MethodRoute::parse(http, mark == Mark::Query, &names));
        method.route = options.http.and_then(parse);
        Some(method)
    }

    pub(crate) fn arguments(&self) -> impl Iterator<Item = &Argument> {
        self.parameters.iter().filter_map(|parameter| match parameter {
            Parameter::Argument(argument) => Some(&**argument),
            _ => None,
        })
    }

    /// The name of its variant in JSON and in the self-describing encoding.
    pub(crate) fn tag(&self) -> String {
        camel_case(&self.name)
    }

    /// The variant of its reply or answer in Rust.
    pub(crate) fn result_variant(&self) -> &Ident {
        self.answer.as_ref().unwrap_or(&self.variant)
    }

    /// Like [`Self::tag`], for its reply or answer.
    pub(crate) fn result_tag(&self) -> String {
        self.answer.as_ref().map_or_else(|| self.tag(), Ident::to_string)
    }
}

impl MethodRules {
    fn since(self, number: &LitInt, mistakes: &mut Mistakes) -> Option<u32> {
        let since = mistakes.ok(marks::version_of(number))?;
        if since > self.version {
            let version = self.version;
            let text = format!("the actor has version {version}: give it `version = {since}`");
            mistakes.add(number, text);
        }
        Some(since)
    }

    /// The types through which a command and a query reach a store.
    fn state_types(self) -> Option<[&'static str; 2]> {
        match self.storage {
            Storage::Memory => None,
            Storage::Keys => Some(["KvTransaction", "KvReader"]),
            Storage::Sqlite => Some(["SqlTransaction", "SqlReader"]),
        }
    }
}

impl MethodOptions {
    fn read(mark: Mark, attribute: &Attribute, mistakes: &mut Mistakes) -> Self {
        let mut options = MethodOptions::default();
        mistakes.ok(marks::read_options(attribute, |name, option| {
            match (mark, name) {
                (Mark::Gauge, _) => return Err(option.error("`#[gauge]` has no options")),
                (_, "allow") => options.allow = Some(option.value()?.parse()?),
                (_, "since") => options.since = Some(option.value()?.parse()?),
                (_, "name") => options.name = Some(option.value()?.parse()?),
                (_, "http") => options.http = Some(option.value()?.parse()?),
                (_, "unit_variant") => options.is_unit_variant = true,
                (Mark::Command, "adds_data") => options.adds_data = Some(option.value()?.parse()?),
                (Mark::Command, "internal") => options.is_internal = true,
                (Mark::Query, "answer") => options.answer = Some(option.value()?.parse()?),
                (Mark::Command, _) => {
                    let text =
                        "expected `allow`, `since`, `name`, `http`, `internal` or `adds_data`";
                    return Err(option.error(text));
                }
                (Mark::Query, _) => {
                    let text = "expected `allow`, `since`, `name`, `http` or `answer`";
                    return Err(option.error(text));
                }
            }
            Ok(())
        }));
        options
    }
}

impl Parameter {
    fn take_from(
        input: &mut FnArg,
        mark: Mark,
        rules: MethodRules,
        mistakes: &mut Mistakes,
    ) -> Self {
        let typed = match input {
            FnArg::Typed(typed) => typed,
            FnArg::Receiver(_) => {
                if let Some(text) = wrong_receiver(input, mark, rules) {
                    mistakes.add(input, text);
                }
                return Parameter::State;
            }
        };
        let word = match marks::without_groups(&typed.ty) {
            Type::Reference(reference) => marks::last_word(&reference.elem).map(Ident::to_string),
            _ => None,
        };
        let [transaction, reader] = rules.state_types().unwrap_or_default();
        let (parameter, mistake) = match (word.as_deref(), mark) {
            (Some(word), _) if word == reader => (Parameter::State, None),
            (Some(word), Mark::Command) if word == transaction => (Parameter::State, None),
            (Some(word), _) if word == transaction => {
                (Parameter::State, Some(format!("only a command may write: take `&{reader}`")))
            }
            (Some("KvTransaction" | "KvReader"), _) => {
                (Parameter::State, Some("give the actor `store = KvStore`".to_owned()))
            }
            (Some("SqlTransaction" | "SqlReader"), _) => {
                (Parameter::State, Some("give the actor `store = SqlStore`".to_owned()))
            }
            (_, Mark::Gauge) => {
                (Parameter::State, Some("a gauge reads only the state: remove this".to_owned()))
            }
            (Some("Context"), Mark::Command) => (Parameter::Context, None),
            (Some("QueryContext"), Mark::Query) if rules.storage != Storage::Memory => {
                (Parameter::Context, None)
            }
            (Some("Context" | "QueryContext"), Mark::Query) => {
                let text = "a query has no such context: take `&AccessContext` or `&Time`";
                (Parameter::Context, Some(text.to_owned()))
            }
            (Some("AccessContext"), _) => (Parameter::Caller, None),
            (Some("Time"), _) => (Parameter::Time, None),
            _ => return Argument::take_from(typed, mark, rules, mistakes),
        };
        if let Some(text) = mistake {
            mistakes.add(&typed.ty, text);
        }
        parameter
    }
}

impl Argument {
    fn take_from(
        typed: &mut PatType,
        mark: Mark,
        rules: MethodRules,
        mistakes: &mut Mistakes,
    ) -> Parameter {
        let doc = marks::doc_of(&typed.attrs);
        typed.attrs.retain(|attribute| !attribute.path().is_ident("doc"));
        let renamed = marks::take(&mut typed.attrs, "name");
        let renamed = renamed.and_then(|name| mistakes.ok(name.parse_args::<LitStr>()));
        let since = marks::take(&mut typed.attrs, "since");
        let since = since.and_then(|since| mistakes.ok(since.parse_args::<LitInt>()));
        let word = marks::last_word(&typed.ty).map(Ident::to_string).unwrap_or_default();
        if word == "Context" || word == "AccessContext" {
            let reference = if word == "Context" { "&mut " } else { "&" };
            let text = format!("the framework supplies this: write `{reference}{word}`");
            mistakes.add(&typed.ty, text);
            return Parameter::Context;
        }
        let Pat::Ident(pattern) = &*typed.pat else {
            mistakes.add(&typed.pat, "callers name each argument: write a plain name");
            return Parameter::Context;
        };
        let ident = pattern.ident.clone();
        let name = marks::public_name(&ident, renamed.as_ref(), mistakes);
        // A client could otherwise choose the value that a rule takes for the true one.
        if ident == "caller" || (ident == "reader" && rules.storage != Storage::Memory) {
            let text = format!("`allow` gets `{ident}` from the framework: choose another name");
            mistakes.add(&ident, text);
        }
        if name == "read" && mark == Mark::Query {
            mistakes.add(&ident, "in a URL, `read` selects the read level: choose another name");
        }
        if let Some(since) = &since {
            if rules.is_compact {
                mistakes.add(since, "the compact encoding allows no new argument: add a method");
            } else if word != "Option" {
                let own = marks::text_of(&typed.ty);
                mistakes.add(&typed.ty, format!("old commands lack it: write `Option<{own}>`"));
            }
        }
        let since = since.and_then(|since| rules.since(&since, mistakes));
        Parameter::Argument(Box::new(Argument {
            ident,
            name,
            of_type: owned(&typed.ty, "an argument", mistakes),
            doc,
            since: since.filter(|_| word == "Option"),
        }))
    }
}

fn take_mark(
    attributes: &mut Vec<Attribute>,
    mistakes: &mut Mistakes,
) -> Option<(Mark, Attribute)> {
    let mut found = None;
    for (name, mark) in [("command", Mark::Command), ("query", Mark::Query), ("gauge", Mark::Gauge)]
    {
        while let Some(attribute) = marks::take(attributes, name) {
            if found.is_some() {
                mistakes.add(attribute, "a method has one mark: remove this one");
            } else {
                found = Some((mark, attribute));
            }
        }
    }
    found
}

fn check_signature(signature: &Signature, mistakes: &mut Mistakes) {
    if signature.asyncness.is_some() {
        let text = "every replica runs this method at once, so it cannot wait: remove `async`, and \
                    do the waiting in a caller";
        mistakes.add(signature.asyncness, text);
    }
    if !signature.generics.params.is_empty() {
        mistakes.add(&signature.generics, "a message has fixed types: name them instead");
    }
}

fn wrong_receiver(receiver: &FnArg, mark: Mark, rules: MethodRules) -> Option<String> {
    let text = receiver.to_token_stream().to_string();
    if let Some([transaction, reader]) = rules.state_types() {
        let wanted = match (mark, rules.storage) {
            (Mark::Command, Storage::Keys) => format!("&mut {transaction}"),
            (Mark::Command, _) => format!("&{transaction}"),
            _ => format!("&{reader}"),
        };
        Some(format!("the state is in the store: take `{wanted}` instead"))
    } else if mark != Mark::Command && (text.contains("mut") || !text.contains('&')) {
        Some("only one replica runs this method, so it must change nothing: write `&self`".into())
    } else {
        (!text.contains('&')).then(|| "the state outlives the call: write `&mut self`".to_owned())
    }
}

/// The type itself, or after a mistake its owned form.
fn owned(written: &Type, what: &str, mistakes: &mut Mistakes) -> Type {
    let owned: Type = match written {
        Type::Reference(reference) => match &*reference.elem {
            Type::Slice(slice) => {
                let element = &slice.elem;
                parse_quote!(Vec<#element>)
            }
            text if marks::last_word(text).is_some_and(|word| word == "str") => {
                parse_quote!(String)
            }
            other => other.clone(),
        },
        // A reference within the type, or `impl Trait`.
        other if has_borrowed_part(other) => {
            mistakes.add(other, format!("{what} is sent as bytes: write an owned, concrete type"));
            return parse_quote_spanned!(other.span()=> ());
        }
        other => return other.clone(),
    };
    mistakes.add(written, format!("{what} is owned: write `{}`", marks::text_of(&owned)));
    owned
}

fn has_borrowed_part(of: &Type) -> bool {
    let text = of.to_token_stream().to_string();
    text.contains('&')
        || text.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == "impl")
}

fn variant_of(function: &Ident, mistakes: &mut Mistakes) -> Ident {
    let variant = syn::parse_str::<Ident>(&camel_case(&function.unraw().to_string()));
    let mut variant = variant.unwrap_or_else(|_| {
        mistakes.add(function, "no message can have this name: choose another one");
        function.clone()
    });
    variant.set_span(function.span());
    variant
}

fn camel_case(name: &str) -> String {
    let mut camel = String::new();
    for word in name.split('_') {
        let mut letters = word.chars();
        camel.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        camel.extend(letters);
    }
    camel
}
