//! Calculates with stored numbers that the template library would print with other digits.
//!
//! `1.10` may be a version, so it is a string in a template. But the library finds every string greater than every
//! number, repeats it for `* 2`, and has no hook for its operators. So a template that has read such a number is rendered
//! again, with each operator as a filter: `a * 2 > b` becomes `a|_operate("*", 2)|_operate(">", b)`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Kwargs, Rest, ValueKind};
use minijinja::{AutoEscape, Environment, Error, State, Value, context, filters, machinery};
use parking_lot::Mutex;
use serde_json::Value as Json;

type Comparison = fn(&Value, &Value) -> bool;

/// The library's tests that compare. The first name of each is its operator.
const COMPARISONS: [(&[&str], Comparison); 6] = [
    (&["==", "eq", "equalto"], Value::eq),
    (&["!=", "ne"], Value::ne),
    (&["<", "lt", "lessthan"], Value::lt),
    (&["<=", "le"], Value::le),
    (&[">", "gt", "greaterthan"], Value::gt),
    (&[">=", "ge"], Value::ge),
];

/// The numbers that a template has as strings, by their text. Its address tells such a string from an equal one.
#[derive(Clone, Default)]
pub(crate) struct Spellings(Arc<Mutex<BTreeMap<Arc<str>, Value>>>);

impl Spellings {
    /// Returns the string for a stored number.
    pub(crate) fn add(&self, text: &str) -> Value {
        let number = text.parse::<i128>().map(Value::from).or_else(|_| text.parse::<f64>().map(Value::from));
        let Ok(number) = number else { return text.into() };
        Value::from(self.0.lock().entry(text.into()).insert_entry(number).key().clone())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Adds the filter for operators, and replaces the tests and filters that compare.
    pub(crate) fn teach(&self, environment: &mut Environment<'_>) {
        let this = self.clone();
        environment
            .add_filter("_operate", move |state: &State, terms: Rest<Value>| this.operate(state, &terms));

        for (names, holds) in COMPARISONS {
            for name in names {
                let this = self.clone();
                environment.add_test(*name, move |left: Value, right: Value| {
                    let operands = this.operands(&[left, names[0].into(), right]);
                    holds(&operands[0], &operands[1])
                });
            }
        }

        let orderings = [filters::sort, filters::min, filters::max];
        for (name, filter) in ["sort", "min", "max"].into_iter().zip(orderings) {
            let this = self.clone();
            environment.add_filter(name, move |state: &State, items: Value, options: Kwargs| {
                if !this.occur_in(&items) {
                    return filter(state, items, options);
                }

                let mut originals: BTreeMap<Value, VecDeque<Value>> = BTreeMap::new();
                let mut numbers = Vec::new();
                for item in items.try_iter()? {
                    numbers.push(this.as_numbers(&item));
                    originals.entry(this.as_numbers(&item)).or_default().push_back(item);
                }

                // The numbers decide the order, but the items keep their digits.
                let result = filter(state, numbers.into(), options)?;
                let mut original =
                    |item| originals.get_mut(&item).and_then(VecDeque::pop_front).unwrap_or(item);
                Ok::<Value, Error>(if name == "sort" {
                    result.try_iter()?.map(original).collect()
                } else {
                    original(result)
                })
            });
        }
    }

    /// `terms` are operands with operators between them. A comparison may have several.
    fn operands(&self, terms: &[Value]) -> Vec<Value> {
        let operands = || terms.iter().step_by(2);
        let numbers: Option<Vec<Value>> = operands().map(|operand| self.number(operand)).collect();
        let is_about_text = match terms.get(1).and_then(Value::as_str) {
            Some("~") => true,
            // The versions 1.10 and 1.100 differ.
            Some("==" | "!=") => !operands().any(Value::is_number),
            _ => false,
        };
        numbers.filter(|_| !is_about_text).unwrap_or_else(|| operands().cloned().collect())
    }

    fn operate(&self, state: &State, terms: &[Value]) -> Result<Value, Error> {
        let operands = self.operands(terms);
        let operators = (1..).zip(terms.iter().skip(1).step_by(2));
        let source = operators.fold("operands[0]".to_owned(), |left, (at, operator)| {
            format!("{left} {operator} operands[{at}]")
        });
        // A bare expression would ignore an `autoescape` block, in which `~` and `+` keep a safe string safe.
        let source = format!("{{% autoescape mode %}}{{% set result = {source} %}}{{% endautoescape %}}");
        let mode = match state.auto_escape() {
            AutoEscape::Html => "html",
            AutoEscape::Json => "json",
            _ => "none",
        };
        let rendered = state.env().template_from_str(&source)?.render_captured(context! { operands, mode });
        let result = rendered.map(|it| it.state().lookup("result").expect("it was set"));
        // A new error gets the line of the user's template.
        result.map_err(|error| match error.detail() {
            Some(detail) => Error::new(error.kind(), detail.to_owned()),
            None => error.kind().into(),
        })
    }

    fn number(&self, value: &Value) -> Option<Value> {
        let Some(text) = value.as_str() else { return value.is_number().then(|| value.clone()) };
        let numbers = self.0.lock();
        let (spelling, number) = numbers.get_key_value(text)?;
        (spelling.as_ptr() == text.as_ptr()).then(|| number.clone())
    }

    fn occur_in(&self, value: &Value) -> bool {
        let items = || value.try_iter().into_iter().flatten();
        match value.kind() {
            ValueKind::Seq | ValueKind::Iterable => items().any(|item| self.occur_in(&item)),
            ValueKind::Map => items()
                .any(|name| self.occur_in(&name) || value.get_item(&name).is_ok_and(|it| self.occur_in(&it))),
            kind => kind == ValueKind::String && self.number(value).is_some(),
        }
    }

    fn as_numbers(&self, value: &Value) -> Value {
        let items = || value.try_iter().into_iter().flatten();
        let field = |name: Value| (name.clone(), self.as_numbers(&value.get_item(&name).unwrap_or_default()));
        match value.kind() {
            // The pairs of `groupby` also have names for their parts.
            ValueKind::Seq if value.get_attr("grouper").is_ok_and(|it| !it.is_undefined()) => {
                Value::from_pairs([0.into(), 1.into(), "grouper".into(), "list".into()].map(field))
            }
            ValueKind::Seq | ValueKind::Iterable => items().map(|item| self.as_numbers(&item)).collect(),
            ValueKind::Map => Value::from_pairs(items().map(field)),
            _ => self.number(value).unwrap_or_else(|| value.clone()),
        }
    }
}

/// A source with a syntax error stays as it is, so that the rendering reports it.
pub(crate) fn with_operators_as_filters(source: String) -> String {
    let Ok(tree) = machinery::parse(&source, "", SyntaxConfig::default()) else { return source };
    let mut insertions = Vec::new();
    // As JSON, the tree can be walked without a case for each kind of node.
    find_insertions(&serde_json::to_value(tree).expect("a tree is JSON"), &source, &mut insertions);
    // At one offset, an inner expression ends before an outer one goes on.
    insertions.sort_by_key(|(offset, _)| *offset);

    let (mut rewritten, mut copied) = (String::new(), 0);
    for (offset, text) in insertions {
        rewritten.extend([&source[copied..offset], text]);
        copied = offset;
    }
    rewritten + &source[copied..]
}

fn find_insertions(node: &Json, source: &str, insertions: &mut Vec<(usize, &'static str)>) {
    let fields = node.as_object().into_iter().flat_map(|fields| fields.values());
    for inner in fields.chain(node.as_array().into_iter().flatten()) {
        find_insertions(inner, source, insertions);
    }

    let parts = &node["inner"][0];
    let left_operands: Vec<&Json> = match (node["expr"].as_str(), parts["ops"].as_array().map(Vec::as_slice))
    {
        (Some("BinOp"), _) => vec![&parts["left"]],
        (Some("Compare"), Some([between @ .., _])) => {
            [parts].into_iter().chain(between).map(|it| &it["expr"]).collect()
        }
        _ => return,
    };
    let end_of =
        |node: &Json| node["inner"][1]["end_offset"].as_u64().expect("an expression has a span") as usize;
    let operator_after = |operand| {
        let rest = source[end_of(operand)..].trim_start_matches(|c: char| c.is_whitespace() || c == ')');
        let symbol =
            "** // == != <= >= < > + - * / % ~".split(' ').find(|symbol| rest.starts_with(symbol))?;
        Some((source.len() - rest.len(), symbol.len()))
    };
    // `and`, `or` and `in` stay.
    let Some(operators) = left_operands.into_iter().map(operator_after).collect::<Option<Vec<_>>>() else {
        return;
    };
    for (place, (offset, length)) in operators.into_iter().enumerate() {
        insertions
            .extend([(offset, if place == 0 { "|_operate(\"" } else { ",\"" }), (offset + length, "\",")]);
    }
    insertions.push((end_of(node), ")"));
}
