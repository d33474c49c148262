//! A user's own question about a state: an expression in CEL, the Common Expression Language.
//!
//! `fields.rs` turns the parts of a state into data. This file parses an expression, and evaluates
//! it on that data. Most states differ only in fields that an expression does not name, so it is
//! evaluated once for each distinct value of those that it does.

pub(crate) mod fields;

use crate::engine::{self, Limits, Stop};
use crate::report::table::thousands;
use cel::common::ast::{EntryExpr, Expr, LiteralValue, operators};
use cel::{Context, IdedExpr, parser::Parser};
use fields::{LISTS, List, describe_fields};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::Duration;

const CHARACTERS_MAX: usize = 2000;
/// Parsing and evaluating recurse, so these limits protect the stack.
const BRACKETS_MAX: u16 = 16;
const DEPTH_MAX: usize = 48;
/// The parser gets a stack of this size. It needs megabytes before it notices too many brackets.
const PARSER_STACK_BYTES: usize = 256 << 20;

/// How long a search of the Explorer may take.
const TIME_MAX: Duration = Duration::from_secs(30);
/// How much memory it may add to that of the process, in MiB.
const MEMORY_MAX: u64 = 1024;

/// The limits of a search that a browser asks for.
pub(crate) fn limits_in_explorer() -> Limits {
    Limits { time: Some(TIME_MAX), unique: None, memory: Some(engine::resident_bytes() + (MEMORY_MAX << 20)) }
}

/// An expression that names only fields which exist.
pub(crate) struct Question {
    expression: IdedExpr,
    /// The lists and the fields that it names, and its texts with their quotes.
    names: BTreeSet<String>,
}

/// The result of a search for a state in which an expression is true.
#[derive(Debug)]
pub struct Sought<P> {
    /// A shortest path to such a state.
    pub(crate) path: Option<P>,
    pub(crate) states: usize,
    /// The limit at which the search has ended.
    pub(crate) stop: Option<Stop>,
    /// See [`Evaluator::note_on_texts`].
    pub(crate) note: String,
}

impl<P> Sought<P> {
    /// The path, or else a sentence on why there is none.
    pub(crate) fn into_path(self) -> Result<P, String> {
        let states = thousands(self.states as u64);
        let why = match self.stop {
            None => format!("This never happens from here within the bounds: it is in none of {states} states."),
            Some(Stop::Time) => format!("The search ran out of time, after {states} states without it."),
            Some(_) => format!("The search ran out of memory, after {states} states without it."),
        };
        self.path.ok_or(self.note + &why)
    }
}

fn mistake(why: &str) -> String {
    format!("{}\n{}", why.trim_end(), describe_fields())
}

impl Question {
    /// Parses `text`. An error says what is wrong, and lists the fields.
    pub(crate) fn parse(text: &str) -> Result<Question, String> {
        thread::scope(|threads| {
            let parser = thread::Builder::new().stack_size(PARSER_STACK_BYTES);
            let parsing = parser.spawn_scoped(threads, || Question::parse_here(text));
            let parsed = parsing.map_err(|error| format!("cannot start a thread: {error}"))?.join();
            parsed.unwrap_or_else(|_| Err(mistake("this is not an expression of CEL")))
        })
    }

    fn parse_here(text: &str) -> Result<Question, String> {
        if text.trim().is_empty() || text.len() > CHARACTERS_MAX {
            return Err(mistake(&format!("an expression has 1 to {CHARACTERS_MAX} characters")));
        }
        // Word processors and some keyboards turn quotes into typographic ones.
        let text = text.replace(['‘', '’'], "'").replace(['“', '”'], "\"");
        let parsed = Parser::new().max_recursion_depth(BRACKETS_MAX).parse(&text).map_err(|errors| {
            let first = errors.errors.first().map(ToString::to_string).unwrap_or_default();
            mistake(&format!("this is not an expression of CEL: {}", first.trim_start_matches("ERROR: <input>:")))
        })?;
        let mut names = BTreeSet::new();
        collect_names(&parsed, &[], 0, &mut names).map_err(|why| mistake(&why))?;
        Ok(Question { expression: parsed, names })
    }

    pub(crate) fn names(&self, list: List) -> bool {
        self.names.contains(list.name())
    }
}

/// Adds the lists, fields and texts of `expression`, and fails at a name that does not exist. CEL
/// itself would notice that only in a state in which it evaluates that part.
fn collect_names(
    expression: &IdedExpr,
    variables: &[&str],
    depth: usize,
    names: &mut BTreeSet<String>,
) -> Result<(), String> {
    if depth > DEPTH_MAX {
        return Err(format!("the expression is nested more than {DEPTH_MAX} deep"));
    }
    let mut variables = variables.to_vec();
    let parts: Vec<&IdedExpr> = match &expression.expr {
        Expr::Ident(name) if variables.contains(&name.as_str()) => Vec::new(),
        Expr::Ident(name) => {
            LISTS.iter().any(|list| list.name() == name).ok_or_else(|| format!("there is no list `{name}`"))?;
            names.insert(name.clone());
            Vec::new()
        }
        Expr::Select(select) => {
            fields::exists(&select.field).ok_or_else(|| format!("there is no field `{}`", select.field))?;
            names.insert(select.field.clone());
            vec![&select.operand]
        }
        Expr::Call(call) => {
            if let [left, right] = &call.args[..]
                && [operators::EQUALS, operators::NOT_EQUALS].contains(&call.func_name.as_str())
                && let (Expr::Select(select), Expr::Literal(it)) | (Expr::Literal(it), Expr::Select(select)) =
                    (&left.expr, &right.expr)
                && fields::exists(&select.field)
            {
                fields::may_equal(&select.field, &constant(it))?;
            }
            call.target.as_deref().into_iter().chain(&call.args).collect()
        }
        Expr::Literal(LiteralValue::String(text)) => {
            names.insert(Value::from(text.inner()).to_string());
            Vec::new()
        }
        Expr::Comprehension(it) => {
            variables.extend([&it.iter_var, &it.accu_var].into_iter().chain(&it.iter_var2).map(String::as_str));
            vec![&it.iter_range, &it.accu_init, &it.loop_cond, &it.loop_step, &it.result]
        }
        Expr::List(list) => list.elements.iter().collect(),
        Expr::Map(map) => {
            let entries = map.entries.iter().filter_map(|entry| match &entry.expr {
                EntryExpr::MapEntry(entry) => Some([&entry.key, &entry.value]),
                EntryExpr::StructField(_) => None,
            });
            entries.flatten().collect()
        }
        Expr::Literal(_) | Expr::Struct(_) | Expr::Unspecified => Vec::new(),
    };
    parts.into_iter().try_for_each(|part| collect_names(part, &variables, depth + 1, names))
}

fn constant(literal: &LiteralValue) -> Value {
    match literal {
        LiteralValue::Boolean(it) => (**it).into(),
        LiteralValue::Double(it) => (**it).into(),
        LiteralValue::Int(it) => (**it).into(),
        LiteralValue::UInt(it) => (**it).into(),
        LiteralValue::String(it) => it.inner().into(),
        LiteralValue::Bytes(_) | LiteralValue::Null => Value::Null,
    }
}

/// Takes one element of a list: a key that only equal elements share, and a way to get its data.
pub(crate) type AddElement<'a> = &'a mut dyn FnMut((usize, u64), &dyn Fn() -> Value);

/// Evaluates one question in many states.
pub(crate) struct Evaluator<'a> {
    question: &'a Question,
    context: Context<'static, 'static>,
    /// The index in `elements` for each key that a caller has given.
    by_key: BTreeMap<(List, (usize, u64)), usize>,
    by_text: BTreeMap<String, usize>,
    elements: Vec<cel::Value>,
    results: BTreeMap<Vec<Vec<usize>>, cel::Value>,
}

impl<'a> Evaluator<'a> {
    pub(crate) fn new(question: &'a Question) -> Self {
        let (by_key, by_text, elements, results) = Default::default();
        Evaluator { question, context: Context::default(), by_key, by_text, elements, results }
    }

    /// Whether the expression is true in a state. `state` hands over the elements of a list.
    pub(crate) fn is_true(&mut self, state: &dyn Fn(List, AddElement<'_>)) -> Result<bool, String> {
        match self.evaluate(state)? {
            cel::Value::Bool(is_true) => Ok(is_true),
            other => Err(mistake(&format!("the expression must be true or false, but it gives {}", in_words(&other)))),
        }
    }

    /// A line for each text of the expression that no state has had so far. It may be mistyped.
    pub(crate) fn note_on_texts(&self) -> String {
        let texts = self.question.names.iter().filter_map(|name| name.strip_prefix('"')?.strip_suffix('"'));
        let unseen = texts.filter(|text| !self.by_text.keys().any(|element| element.contains(text)));
        unseen.map(|text| format!("No state has the text \"{text}\" in these fields. Is it mistyped?\n")).collect()
    }

    /// The value of the expression in a state, as text.
    pub(crate) fn text(&mut self, state: &dyn Fn(List, AddElement<'_>)) -> Result<String, String> {
        self.evaluate(state).map(|value| in_words(&value))
    }

    fn evaluate(&mut self, state: &dyn Fn(List, AddElement<'_>)) -> Result<cel::Value, String> {
        let names = &self.question.names;
        let lists = LISTS.into_iter().filter(|list| names.contains(list.name()));
        let mut all = Vec::new();
        for list in lists.clone() {
            let mut indexes = Vec::new();
            state(list, &mut |key, data| {
                indexes.push(*self.by_key.entry((list, key)).or_insert_with(|| {
                    let data = only_named(data(), names);
                    *self.by_text.entry(data.to_string()).or_insert_with(|| {
                        self.elements.push(to_cel(&data));
                        self.elements.len() - 1
                    })
                }));
            });
            all.push(indexes);
        }
        if let Some(known) = self.results.get(&all) {
            return Ok(known.clone());
        }
        let mut scope = self.context.new_inner_scope();
        for (list, indexes) in lists.zip(&all) {
            scope.add_variable_from_value(
                list.name(),
                Vec::from_iter(indexes.iter().map(|it| self.elements[*it].clone())),
            );
        }
        let result = scope.resolve(&self.question.expression);
        let result = result.map_err(|error| mistake(&format!("the expression fails in a reachable state: {error}")))?;
        self.results.insert(all, result.clone());
        Ok(result)
    }
}

/// Removes the fields of a node or a client that are not among `names`. Its `id` stays, so that
/// `a != b` still tells two apart.
fn only_named(data: Value, names: &BTreeSet<String>) -> Value {
    match data {
        Value::Object(fields) if fields.contains_key("id") => {
            Value::Object(fields.into_iter().filter(|(name, _)| name == "id" || names.contains(name)).collect())
        }
        other => other,
    }
}

fn to_cel(data: &Value) -> cel::Value {
    match data {
        Value::Null => cel::Value::Null,
        Value::Bool(it) => cel::Value::Bool(*it),
        // CEL does not add an unsigned number to a signed one, and its literals are signed.
        Value::Number(it) => {
            it.as_i64().map_or_else(|| cel::Value::Float(it.as_f64().unwrap_or_default()), cel::Value::Int)
        }
        Value::String(it) => it.as_str().into(),
        Value::Array(all) => Vec::from_iter(all.iter().map(to_cel)).into(),
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| (name.as_str().into(), to_cel(value)));
            cel::Value::Map(cel::objects::Map { map: std::sync::Arc::new(fields.collect()) })
        }
    }
}

fn in_words(value: &cel::Value) -> String {
    match value {
        cel::Value::Bool(it) => it.to_string(),
        cel::Value::Int(it) => it.to_string(),
        cel::Value::UInt(it) => it.to_string(),
        cel::Value::Float(it) => format!("{it:?}"),
        cel::Value::String(it) => it.to_string(),
        cel::Value::List(all) => format!("[{}]", Vec::from_iter(all.iter().map(in_words)).join(", ")),
        cel::Value::Map(map) => {
            let entries = BTreeSet::from_iter(map.map.iter().map(|(key, value)| format!("{key}: {}", in_words(value))));
            format!("{{{}}}", Vec::from_iter(entries).join(", "))
        }
        other => format!("{other:?}"),
    }
}

#[cfg(test)]
mod tests;
