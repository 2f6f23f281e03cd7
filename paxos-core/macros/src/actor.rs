//! An `impl` with `#[actor]`, as the user has written it.
//!
//! Methods are sorted by version and name, unless the actor is or was compact: the hashes that
//! replicas compare contain the positions of variants.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{
    Attribute, Error, Expr, Ident, ImplItem, ImplItemConst, ItemImpl, LitStr, Path, Type,
    parse_quote,
};

use crate::marks::{self, Mistakes};
use crate::method::{Mark, Method, MethodRules, Storage};

const OPTIONS: &str = "expected `name`, `version`, `allow`, `store`, `calls`, `removed`, \
                       `encoding`, `reply` or `was_compact`";

/// All that the generated code depends on.
pub(crate) struct Actor {
    /// The module with the items that generated code uses.
    pub(crate) support: Path,
    pub(crate) of_type: Type,
    pub(crate) ident: Ident,
    pub(crate) options: ActorOptions,
    /// The commands and queries, in the order of their variants.
    pub(crate) methods: Vec<Method>,
    pub(crate) gauges: Vec<Method>,
    pub(crate) topics: Vec<TopicItem>,
    /// The constants with `#[outbox]`.
    pub(crate) outboxes: Vec<Ident>,
    pub(crate) hooks: Vec<ImplItem>,
}

pub(crate) struct ActorOptions {
    pub(crate) name: Option<Expr>,
    pub(crate) rules: MethodRules,
    pub(crate) allow: Option<Expr>,
    store: Option<Path>,
    pub(crate) calls: Ident,
    pub(crate) removed: Vec<Ident>,
    pub(crate) reply: Option<Type>,
    pub(crate) was_compact: bool,
}

/// A constant with `#[topic]`.
pub(crate) struct TopicItem {
    pub(crate) ident: Ident,
    pub(crate) allow: Option<Expr>,
}

impl Actor {
    /// Removes all marks and hooks from the block. `None` if no trait can be implemented for it.
    pub(crate) fn take_from(
        block: &mut ItemImpl,
        options: TokenStream,
        support: &Path,
        mistakes: &mut Mistakes,
    ) -> Option<Self> {
        let options = ActorOptions::read(&options, mistakes);
        let hooks = block.items.extract_if(.., take_hook_mark).collect();
        let mut methods = Vec::new();
        let mut topics = Vec::new();
        let mut outboxes = Vec::new();
        for item in &mut block.items {
            match item {
                ImplItem::Fn(function) => {
                    methods.extend(Method::take_from(function, options.rules, mistakes));
                }
                ImplItem::Const(constant) => {
                    topics.extend(TopicItem::take_from(constant, mistakes));
                    outboxes.extend(take_outbox(constant, mistakes));
                }
                _ => {}
            }
        }
        if block.trait_.is_some() || !block.generics.params.is_empty() {
            let text = "an actor is one concrete type: write a plain `impl` without generics";
            mistakes.add(&block.self_ty, text);
            return None;
        }
        let Some(ident) = marks::last_word(&block.self_ty) else {
            mistakes.add(&block.self_ty, "an actor is a struct or an enum: write its name");
            return None;
        };
        let gauges = methods.extract_if(.., |method| method.mark == Mark::Gauge).collect();
        let mut actor = Actor {
            support: support.clone(),
            of_type: (*block.self_ty).clone(),
            ident: ident.unraw(),
            options,
            methods,
            gauges,
            topics,
            outboxes,
            hooks,
        };
        actor.remove_namesakes(mistakes);
        actor.check_rules(mistakes);
        // The hashes that replicas compare contain the positions of variants. In this order, two
        // programs that differ only in the order of their methods have the same hashes. New methods
        // come last, so that a replay can still compare the replies of the old ones.
        if !actor.options.rules.is_compact && !actor.options.was_compact {
            actor.methods.sort_by_key(|method| (method.since, method.name.clone()));
        }
        Some(actor)
    }

    pub(crate) fn methods_with(&self, mark: Mark) -> impl Iterator<Item = &Method> {
        self.methods.iter().filter(move |method| method.mark == mark)
    }

    /// The enum of the commands or of the queries.
    pub(crate) fn requests(&self, mark: Mark) -> Ident {
        format_ident!("{}{}", self.ident, if mark == Mark::Command { "Command" } else { "Query" })
    }

    /// The enum of the replies or of the answers.
    pub(crate) fn responses(&self, mark: Mark) -> Ident {
        format_ident!("{}{}", self.ident, if mark == Mark::Command { "Reply" } else { "Answer" })
    }

    /// The one type of all replies, if they have no enum.
    pub(crate) fn plain_reply(&self, mark: Mark) -> Option<&Type> {
        self.options.reply.as_ref().filter(|_| mark == Mark::Command)
    }

    /// The type of the replies or of the answers.
    pub(crate) fn response_type(&self, mark: Mark) -> TokenStream {
        let own = self.plain_reply(mark).map(ToTokens::to_token_stream);
        own.unwrap_or_else(|| self.responses(mark).into_token_stream())
    }

    /// The type that nodes and clients name.
    pub(crate) fn service_type(&self) -> TokenStream {
        let Actor { support, of_type, .. } = self;
        match &self.options.store {
            Some(store) => quote!(#support::OnDisk<#store<#of_type>>),
            None => quote!(#of_type),
        }
    }

    /// The result that a caller of a method gets.
    pub(crate) fn output_of(&self, method: &Method) -> TokenStream {
        let output = &method.output;
        if self.options.rules.storage == Storage::Memory {
            return quote!(#output);
        }
        let support = self.support_at(output.span());
        quote_spanned!(output.span()=> <#output as #support::StoreResult>::Output)
    }

    /// The path of [`Self::support`], for an error that should point at this place.
    pub(crate) fn support_at(&self, span: Span) -> TokenStream {
        marks::path_at(&self.support, span)
    }

    /// Whether the variant of a method has braces. Otherwise, its first argument would change the
    /// self-describing encoding of calls without it.
    pub(crate) fn has_braces(&self, method: &Method) -> bool {
        let is_unit_variant = method.is_unit_variant || self.options.rules.is_compact;
        !is_unit_variant || method.arguments().next().is_some()
    }

    /// The pattern or the expression of the variant of a method.
    pub(crate) fn variant_with_fields(&self, method: &Method) -> TokenStream {
        let requests = self.requests(method.mark);
        let variant = &method.variant;
        let fields = method.arguments().map(|argument| &argument.ident);
        quote!(#requests::#variant { #(#fields),* })
    }

    /// The pattern or the expression of a reply or an answer with this content.
    pub(crate) fn response_with(&self, method: &Method, content: &TokenStream) -> TokenStream {
        if self.plain_reply(method.mark).is_some() {
            return content.clone();
        }
        let responses = self.responses(method.mark);
        let variant = method.result_variant();
        quote!(#responses::#variant(#content))
    }

    fn remove_namesakes(&mut self, mistakes: &mut Mistakes) {
        let mut kept: Vec<Method> = Vec::new();
        for method in std::mem::take(&mut self.methods) {
            let is_namesake =
                |other: &&Method| other.tag() == method.tag() || other.variant == method.variant;
            if let Some(other) = kept.iter().find(is_namesake) {
                let text = format!("`{}` has the same name: choose another one", other.function);
                mistakes.add(&method.function, text);
                continue;
            }
            let mut routes = kept.iter().filter_map(|other| other.route.as_ref());
            if let Some(route) = &method.route
                && routes.any(|other| other.collides_with(route))
            {
                mistakes.add(&route.literal, "another method has this path: choose another one");
            }
            kept.push(method);
        }
        self.methods = kept;
    }

    /// Whether a method or a topic that callers can reach has its own rule.
    pub(crate) fn has_public_rules(&self) -> bool {
        self.public_rules().any(|(_, allow)| allow.is_some())
    }

    fn public_rules(&self) -> impl Iterator<Item = (&Ident, &Option<Expr>)> {
        let methods = self.methods.iter().filter(|method| !method.is_internal);
        let of_methods = methods.map(|method| (&method.function, &method.allow));
        of_methods.chain(self.topics.iter().map(|topic| (&topic.ident, &topic.allow)))
    }

    /// With the default rule, a forgotten method would be open to every client.
    fn check_rules(&self, mistakes: &mut Mistakes) {
        if self.options.allow.is_some() || !self.has_public_rules() {
            return;
        }
        for (ident, _) in self.public_rules().filter(|(_, allow)| allow.is_none()) {
            let text = "other items have an access rule: add `allow = ...` to this mark, or to \
                        `#[actor]` as the default";
            mistakes.add(ident, text);
        }
    }
}

impl ActorOptions {
    fn read(tokens: &TokenStream, mistakes: &mut Mistakes) -> Self {
        let mut options = ActorOptions {
            name: None,
            rules: MethodRules { storage: Storage::Memory, version: 1, is_compact: false },
            allow: None,
            store: None,
            calls: Ident::new("calls", Span::call_site()),
            removed: Vec::new(),
            reply: None,
            was_compact: false,
        };
        let mark: Attribute = parse_quote!(#[actor(#tokens)]);
        let read = marks::read_options(&mark, |name, option| {
            match name {
                "name" => options.name = Some(option.value()?.parse()?),
                "version" => options.rules.version = marks::version_of(&option.value()?.parse()?)?,
                "allow" => options.allow = Some(option.value()?.parse()?),
                "store" => {
                    let store = option.value()?.parse()?;
                    options.rules.storage = storage_of(&store)?;
                    options.store = Some(store);
                }
                "calls" => options.calls = option.value()?.parse()?,
                "removed" => option.parse_nested_meta(|query| {
                    options.removed.push(query.path.require_ident()?.unraw());
                    Ok(())
                })?,
                "encoding" => {
                    let encoding: Ident = option.value()?.parse()?;
                    if encoding != "Compact" {
                        let text = "write `Compact`, or omit the option for `SelfDescribing`";
                        return Err(Error::new_spanned(encoding, text));
                    }
                    options.rules.is_compact = true;
                }
                "reply" => options.reply = Some(option.value()?.parse()?),
                "was_compact" => options.was_compact = true,
                _ => return Err(option.error(OPTIONS)),
            }
            Ok(())
        });
        if mistakes.ok(read).is_some() && options.name.is_none() {
            let text = "a cluster refuses other services by their names: add `name = \"...\"`";
            mistakes.add(LitStr::new("", Span::call_site()), text);
        }
        options
    }
}

impl TopicItem {
    fn take_from(constant: &mut ImplItemConst, mistakes: &mut Mistakes) -> Option<Self> {
        let Some(mark) = marks::take(&mut constant.attrs, "topic") else {
            // No rule would cover its events.
            if marks::last_word(&constant.ty).is_some_and(|word| word == "Topic") {
                mistakes.add(&constant.ident, "mark this constant with `#[topic]`");
            }
            return None;
        };
        let mut allow = None;
        mistakes.ok(marks::read_options(&mark, |name, option| {
            if name != "allow" {
                return Err(option.error("expected `allow`"));
            }
            allow = Some(option.value()?.parse()?);
            Ok(())
        }));
        Some(TopicItem { ident: constant.ident.clone(), allow })
    }
}

fn take_outbox(constant: &mut ImplItemConst, mistakes: &mut Mistakes) -> Option<Ident> {
    let Some(mark) = marks::take(&mut constant.attrs, "outbox") else {
        // `restore` and `status` would not say that its delivery is paused.
        if marks::last_word(&constant.ty).is_some_and(|word| word == "Outbox") {
            mistakes.add(&constant.ident, "mark this constant with `#[outbox]`");
        }
        return None;
    };
    let text = "`#[outbox]` has no options";
    mistakes.ok(marks::read_options(&mark, |_, option| Err(option.error(text))));
    Some(constant.ident.clone())
}

fn storage_of(store: &Path) -> syn::Result<Storage> {
    match store.segments.last().filter(|last| last.arguments.is_none()) {
        Some(last) if last.ident == "KvStore" => Ok(Storage::Keys),
        Some(last) if last.ident == "SqlStore" => Ok(Storage::Sqlite),
        _ => Err(Error::new_spanned(store, "write `KvStore` or `SqlStore`")),
    }
}

/// Returns whether the item had `#[hook]`.
fn take_hook_mark(item: &mut ImplItem) -> bool {
    let attributes = match item {
        ImplItem::Fn(function) => &mut function.attrs,
        ImplItem::Const(constant) => &mut constant.attrs,
        _ => return false,
    };
    marks::take(attributes, "hook").is_some()
}
