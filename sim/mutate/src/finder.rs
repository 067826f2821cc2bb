//! Finds the mutations of one file.
//!
//! It skips code that is not part of the product's decisions: tests, checks of invariants, formatting,
//! and constants. The arguments of macros other than `select!` are not parsed, so assertions are skipped, too.

use crate::areas;
use crate::mutation::{Edit, Function, Kind, Mutation};
use std::{collections::BTreeMap, ops::RangeInclusive};
use syn::{
    Attribute, BinOp, Block, Expr, ExprBinary, ExprIf, ExprMethodCall, Pat, ReturnType, Signature, Stmt,
    Token, UnOp,
    parse::ParseStream,
    spanned::Spanned,
    visit::{self, Visit},
};

/// Longer keys are cut, so that they fit on a line together with their ordinal.
const KEY_CHARACTERS_MAX: usize = 105;
const BOTH: &[bool] = &[true, false];

/// Appends the mutations of a file to those of earlier files.
pub fn find(file: &str, text: &str, found: &mut Vec<Mutation>) -> Result<(), String> {
    let syntax = syn::parse_file(text).map_err(|error| format!("cannot parse {file}: {error}"))?;
    Finder { file, text, function: None, keys: BTreeMap::new(), found }.visit_file(&syntax);
    Ok(())
}

struct Finder<'a> {
    file: &'a str,
    text: &'a str,
    function: Option<Function>,
    /// How often each key has occurred.
    keys: BTreeMap<String, usize>,
    found: &'a mut Vec<Mutation>,
}

impl<'ast> Visit<'ast> for Finder<'_> {
    fn visit_item(&mut self, item: &'ast syn::Item) {
        match item {
            syn::Item::Fn(item) => self.function(&item.attrs, &item.sig, &item.block),
            syn::Item::Impl(inner) if !is_conditional(&inner.attrs) => visit::visit_item(self, item),
            syn::Item::Trait(inner) if !is_conditional(&inner.attrs) => visit::visit_item(self, item),
            syn::Item::Mod(inner) if !is_conditional(&inner.attrs) => visit::visit_item(self, item),
            _ => {}
        }
    }

    fn visit_impl_item(&mut self, item: &'ast syn::ImplItem) {
        if let syn::ImplItem::Fn(item) = item {
            self.function(&item.attrs, &item.sig, &item.block);
        }
    }

    fn visit_trait_item(&mut self, item: &'ast syn::TraitItem) {
        if let syn::TraitItem::Fn(syn::TraitItemFn { attrs, sig, default: Some(body), .. }) = item {
            self.function(attrs, sig, body);
        }
    }

    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        if self.code(&call.path) == "tokio::select" {
            let parsed = call.parse_body_with(|input: ParseStream| self.select(input));
            parsed.unwrap_or_else(|error| panic!("cannot parse a `select!` in {}: {error}", self.file));
        }
    }

    fn visit_type(&mut self, _: &'ast syn::Type) {}

    fn visit_stmt(&mut self, statement: &'ast Stmt) {
        let code = self.code(statement);
        if code.starts_with("#[cfg(") {
            return;
        }
        if let Stmt::Expr(Expr::Call(_) | Expr::MethodCall(_) | Expr::Try(_), Some(_)) = statement {
            if code.contains("check_invariants") {
                return;
            }
            self.dropped(statement);
        }
        visit::visit_stmt(self, statement);
    }

    fn visit_arm(&mut self, arm: &'ast syn::Arm) {
        if let Some((_, guard)) = &arm.guard {
            self.condition(guard, BOTH);
            if fixed_value(guard) == Some(false) {
                return;
            }
        }
        self.visit_expr(&arm.body);
    }

    fn visit_expr(&mut self, expr: &'ast Expr) {
        match expr {
            Expr::If(branch) => self.branch(branch),
            Expr::While(repeat) => {
                // An endless loop would be a trivial kill.
                self.condition(&repeat.cond, &[false]);
                self.visit_block(&repeat.body);
            }
            Expr::Binary(binary) if is_boolean(&binary.op) => self.condition(expr, BOTH),
            Expr::Const(_) | Expr::Repeat(_) => {}
            _ => self.value(expr),
        }
    }
}

impl<'a> Finder<'a> {
    fn function(&mut self, attributes: &[Attribute], signature: &Signature, body: &Block) {
        let name = signature.ident.to_string();
        // A function that returns nothing and has no mutable argument can only assert.
        let only_asserts = name.starts_with("check")
            && matches!(signature.output, ReturnType::Default)
            && !self.code(signature).contains("&mut");
        if is_conditional(attributes) || only_asserts || name == "fmt" {
            return;
        }
        let constness = signature.constness.as_ref().map(|keyword| keyword.span.byte_range());
        let outer = self.function.replace(Function { name, lines: lines(body), constness });
        self.visit_block(body);
        self.function = outer;
    }

    /// Each branch is `pattern = future, if condition => handler` or `else => handler`.
    fn select(&mut self, input: ParseStream) -> syn::Result<()> {
        if input.peek2(Token![;]) {
            let _biased: (syn::Ident, Token![;]) = (input.parse()?, input.parse()?);
        }
        while !input.is_empty() {
            if input.parse::<Option<Token![else]>>()?.is_none() {
                Pat::parse_multi(input)?;
                input.parse::<Token![=]>()?;
                self.visit_expr(&input.parse()?);
            }
            if input.parse::<Option<Token![,]>>()?.is_some() {
                input.parse::<Token![if]>()?;
                self.condition(&input.parse()?, BOTH);
            }
            input.parse::<Token![=>]>()?;
            self.visit_expr(&Expr::parse_with_earlier_boundary_rule(input)?);
            input.parse::<Option<Token![,]>>()?;
        }
        Ok(())
    }

    fn branch(&mut self, branch: &ExprIf) {
        self.condition(&branch.cond, BOTH);
        let fixed = fixed_value(&branch.cond);
        if fixed != Some(false) {
            self.visit_block(&branch.then_branch);
        }
        if let Some((_, otherwise)) = branch.else_branch.as_ref().filter(|_| fixed != Some(true)) {
            self.visit_expr(otherwise);
        }
    }

    /// Forces a condition to each of `values`.
    fn condition(&mut self, expr: &Expr, values: &[bool]) {
        match expr {
            _ if fixed_value(expr).is_some() => {}
            Expr::Paren(inner) => self.condition(&inner.expr, values),
            Expr::Binary(ExprBinary { left, op: op @ (BinOp::And(_) | BinOp::Or(_)), right, .. }) => {
                // The neutral value is `true` for `&&` and `false` for `||`: forcing an operand to it removes
                // the operand. Forcing the last operand to the opposite value forces the whole condition.
                let neutral = [matches!(op, BinOp::And(_))];
                let has_two = fixed_value(left).is_none() && fixed_value(right).is_none();
                let last = if values.contains(&!neutral[0]) { BOTH } else { &neutral };
                self.condition(left, if has_two { &neutral } else { values });
                self.condition(right, if has_two { last } else { values });
            }
            Expr::Let(binding) => {
                if values.contains(&false) {
                    self.add(Kind::Unmatched, expr, |id| {
                        vec![Edit::Open(end(expr), format!(" && !crate::switches::hit({id})"))]
                    });
                }
                self.visit_expr(&binding.expr);
            }
            _ => {
                for value in values {
                    self.wrap(Kind::Forced(*value), expr, |id| format!("forced({id}, {value}, "));
                }
                self.value(expr);
            }
        }
    }

    /// Mutates the operator of an expression, and then its operands.
    fn value(&mut self, expr: &Expr) {
        match expr {
            Expr::Assign(_) => self.dropped(expr),
            Expr::Binary(binary) => self.binary(binary),
            Expr::MethodCall(call) => self.method(call),
            _ => {}
        }
        visit::visit_expr(self, expr);
    }

    fn binary(&mut self, binary: &ExprBinary) {
        let compare = match self.code(&binary.op) {
            "<" => "lt",
            "<=" => "le",
            ">" => "gt",
            ">=" => "ge",
            "+=" | "-=" | "|=" | "&=" | "^=" | "*=" => return self.dropped(binary),
            "+" | "-" if self.code(&binary.right) == "1" => {
                return self.add(Kind::Zero, binary, |id| {
                    let amount = format!("(if crate::switches::hit({id}) {{ 0 }} else {{ 1 }})");
                    vec![Edit::Replace(binary.right.span().byte_range(), amount)]
                });
            }
            _ => return,
        };
        self.add(Kind::Boundary, binary, |id| {
            vec![
                Edit::Open(
                    start(binary),
                    format!("crate::switches::boundary({id}, PartialOrd::{compare}, &("),
                ),
                Edit::Replace(binary.op.span().byte_range(), "), &(".into()),
                Edit::Close(end(binary), "))"),
            ]
        });
    }

    fn method(&mut self, call: &ExprMethodCall) {
        match (self.code(&call.method), call.args.len()) {
            (name @ ("min" | "max"), 1) => self.add(Kind::Swap, call, |id| {
                vec![
                    Edit::Open(start(call), format!("crate::switches::extreme({id}, {}, ", name == "max")),
                    Edit::Replace(start(&call.dot_token)..end(&call.paren_token.span.open()), ", ".into()),
                ]
            }),
            // The compiler rejects this mutation for iterators.
            ("next", 0) => self.wrap(Kind::Same, call, |id| format!("uncounted({id}, ")),
            _ => {}
        }
    }

    fn dropped(&mut self, node: &impl Spanned) {
        self.add(Kind::Drop, node, |id| {
            let open = format!("if !crate::switches::hit({id}) {{ ");
            vec![Edit::Open(start(node), open), Edit::Close(end(node), " }")]
        });
    }

    /// Makes the node the last argument of a call.
    fn wrap(&mut self, kind: Kind, node: &impl Spanned, call: impl FnOnce(usize) -> String) {
        self.add(kind, node, |id| {
            vec![
                Edit::Open(start(node), format!("crate::switches::{}", call(id))),
                Edit::Close(end(node), ")"),
            ]
        });
    }

    fn add(&mut self, kind: Kind, node: &impl Spanned, edits: impl FnOnce(usize) -> Vec<Edit>) {
        let Some(function) = self.function.clone() else { return };
        let Some(area) = areas::of(self.file, &function.name) else { return };
        let code = self.code(node).split_whitespace().collect::<Vec<_>>().join(" ").replace(" .", ".");
        // Keys are cut, so those of the core leave out the folders that only group modules.
        let key = format!(
            "{} {} {}: {}",
            self.file.trim_start_matches("core/src/").trim_start_matches("kv/"),
            function.name,
            kind.name(),
            code.trim_end_matches(';')
        );
        let key = key.chars().take(KEY_CHARACTERS_MAX).collect::<String>().trim_end().to_owned();
        let ordinal = self.keys.entry(key.clone()).and_modify(|count| *count += 1).or_insert(1);
        let key = if *ordinal == 1 { key } else { format!("{key} #{ordinal}") };
        let (id, file) = (self.found.len(), self.file.to_owned());
        let mut edits = edits(id);
        edits.extend(function.constness.clone().map(|keyword| Edit::Replace(keyword, String::new())));
        self.found.push(Mutation { id, key, kind, area, file, lines: lines(node), function, edits });
    }

    fn code(&self, node: &impl Spanned) -> &'a str {
        &self.text[node.span().byte_range()]
    }
}

/// The value that a condition always has in the product, which has no debug assertions.
fn fixed_value(expr: &Expr) -> Option<bool> {
    match expr {
        Expr::Macro(call) => call.mac.path.is_ident("cfg").then_some(false),
        Expr::Paren(inner) => fixed_value(&inner.expr),
        Expr::Unary(unary) if matches!(unary.op, UnOp::Not(_)) => {
            fixed_value(&unary.expr).map(|value| !value)
        }
        Expr::Binary(ExprBinary { left, op: op @ (BinOp::And(_) | BinOp::Or(_)), right, .. }) => {
            let decisive = Some(matches!(op, BinOp::Or(_)));
            let (left, right) = (fixed_value(left), fixed_value(right));
            if left == decisive || right == decisive { decisive } else { left.and(right) }
        }
        _ => None,
    }
}

fn is_boolean(op: &BinOp) -> bool {
    use BinOp::{And, Eq, Ge, Gt, Le, Lt, Ne, Or};
    matches!(op, And(_) | Or(_) | Eq(_) | Ne(_) | Lt(_) | Le(_) | Gt(_) | Ge(_))
}

fn is_conditional(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| attribute.path().is_ident("cfg"))
}

fn start(node: &impl Spanned) -> usize {
    node.span().byte_range().start
}

fn end(node: &impl Spanned) -> usize {
    node.span().byte_range().end
}

fn lines(node: &impl Spanned) -> RangeInclusive<usize> {
    node.span().start().line..=node.span().end().line
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutation::rewrite;

    fn mutations(text: &str) -> Vec<Mutation> {
        let mut found = Vec::new();
        find("core/src/a.rs", text, &mut found).expect("valid Rust");
        found
    }

    fn keys(text: &str) -> Vec<String> {
        mutations(text).into_iter().map(|mutation| mutation.key).collect()
    }

    #[test]
    fn switches_nest_like_their_expressions() {
        let text = "fn f() { x = a.min(b + 1) < c.next(); }";
        assert_eq!(
            rewrite(text, mutations(text).iter()).replace("crate::switches::", ""),
            "fn f() { if !hit(0) { x = forced(1, true, forced(2, false, boundary(3, PartialOrd::lt, \
             &(extreme(4, false, a, b + (if hit(5) { 0 } else { 1 })) ), &( uncounted(6, c.next()))))) }; }"
        );
    }

    #[test]
    fn a_function_with_switches_is_not_const() {
        let text = "const fn f() { g(); h(); }";
        assert!(rewrite(text, mutations(text).iter()).starts_with(" fn f() { if !"));
    }

    #[test]
    fn keys_are_unique_and_survive_new_lines() {
        let text = "fn f() { if a && let Some(b) = c { g(); g(); } }";
        let expected = ["true: a", "unmatched: let Some(b) = c", "drop: g()", "drop: g() #2"];
        assert_eq!(keys(text), expected.map(|key| format!("a.rs f {key}")));
        assert_eq!(keys(text), keys(&text.replace(' ', "\n")));
    }

    #[test]
    fn the_branches_of_a_select_are_mutated() {
        let text = "fn f() { tokio::select! { biased; a = b(), if c => { g(); } () = d() => e = 1, } }";
        let expected = ["true: c", "false: c", "drop: g()", "drop: e = 1"];
        assert_eq!(keys(text), expected.map(|key| format!("a.rs f {key}")));
    }

    #[test]
    fn only_decisions_of_the_product_are_mutated() {
        let text = "
            const A: bool = 1 < 2;
            fn check_order(&self) { g(a < b); }
            #[cfg(test)] mod tests { fn test() { g(); } }
            fn f() {
                assert!(a < b);
                self.check_invariants();
                if a && cfg!(test) { g(); }
                if b || cfg!(test) {}
            }";
        assert_eq!(keys(text), ["a.rs f true: b", "a.rs f false: b"]);
    }
}
