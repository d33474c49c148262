//! Searches a scope with replicas for the state that a user describes, and draws its graph.

use super::source::Questions;
use super::walk::Walk;
use crate::engine::{self, Action, Limits, State};
use crate::properties::audit::AuditOf;
use crate::properties::participants::{ClientOf, ParticipantStateOf};
use crate::properties::specified::Specified;
use crate::question::fields::{self, List};
use crate::question::{AddElement, Evaluator, Question, Sought};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

/// A larger graph cannot be read.
const VERTICES_MAX: usize = 120;
/// The reader waits for a graph.
const GRAPH_LIMITS: Limits = Limits { time: Some(Duration::from_secs(5)), unique: Some(100_000), memory: None };

/// The states that agree in the chosen fields.
struct Vertex {
    label: Vec<String>,
    /// The number of the first of these states that the search has reached.
    first: usize,
    states: usize,
}

/// The expression for one of the fields by which a graph groups states.
fn projection(field: &str) -> String {
    match field {
        "log" => "nodes.map(n, n.log.map(e, e.value))".into(),
        "chosen" => "chosen.map(c, c.value)".into(),
        _ if List::Nodes.fields().contains(&field) => format!("nodes.map(n, n.{field})"),
        expression => expression.into(),
    }
}

impl<M: Specified> Walk<M> {
    /// Hands over the elements of `list` in `state`. The engine stores each part of a state once,
    /// so its number or its address identifies it.
    fn elements(&self, state: &State, list: List, add: AddElement<'_>) {
        let view = self.system.view(state);
        let words = &self.script.words;
        match list {
            List::Nodes | List::Clients => {
                for (id, local) in view.locals().enumerate() {
                    let key = (id, view.local_number(id).into());
                    let has_script = || matches!(self.scope.clients[id - self.scope.replicas], ClientOf::Script(_));
                    match (&local.state, list) {
                        (ParticipantStateOf::Replica(state), List::Nodes) => {
                            add(key, &|| fields::node(id, state, local.stored.as_deref(), 0, &|it| words.entry(it)));
                        }
                        (ParticipantStateOf::Client(client), List::Clients) if has_script() => {
                            add(key, &|| json!({"id": id, "answered": client.item}));
                        }
                        _ => {}
                    }
                }
            }
            List::Messages => view.messages().for_each(|it| {
                let data = || fields::message::<AuditOf<M>>(it.src, it.dst, &it.msg, &words.message(it.dst, &it.msg));
                add((std::ptr::from_ref(it).addr(), 0), &data);
            }),
            List::Chosen => {
                for (slot, values) in &view.record().chosen {
                    for value in values {
                        add(
                            (std::ptr::from_ref(value).addr(), *slot),
                            &|| json!({"slot": slot, "value": words.entry(value)}),
                        );
                    }
                }
            }
        }
    }

    /// The actions that `steps` selects, and the state after them.
    fn arrive(&self, steps: &str) -> Result<(Vec<Action>, State), String> {
        let (path, lost) = self.follow(steps);
        let state = engine::walk(&self.system, &path).swap_remove(path.len());
        lost.map_or(Ok((path, state)), Err)
    }
}

impl<M: Specified> Questions for Walk<M> {
    fn find(&self, steps: &str, expression: &str, limits: Limits) -> Result<Sought<String>, String> {
        let question = Question::parse(expression)?;
        let (before, start) = self.arrive(steps)?;
        let mut evaluator = Evaluator::new(&question);
        let mut result = Ok(false);
        let tree = self.system.breadth_first(&start, limits, &mut |transition| {
            if let Some(state) = transition.new {
                result = evaluator.is_true(&|list, add| self.elements(state, list, add));
            }
            if result == Ok(false) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        result?;
        let path = tree.found.map(|found| self.links(&[before, tree.path_to(found)].concat()));
        Ok(Sought { path, states: tree.states(), stop: tree.stop, note: evaluator.note_on_texts() })
    }

    fn graph(&self, steps: &str, fields: &str) -> Result<Value, String> {
        let fields = Vec::from_iter(fields.split(';').map(str::trim).filter(|field| !field.is_empty()));
        let questions =
            fields.iter().map(|field| Question::parse(&projection(field))).collect::<Result<Vec<_>, _>>()?;
        let mut evaluators = Vec::from_iter(questions.iter().map(Evaluator::new));
        let (before, start) = self.arrive(steps)?;
        let mut vertices: Vec<Vertex> = Vec::new();
        let mut vertex_of_state = Vec::new();
        let mut edges = BTreeMap::new();
        let mut mistake = None;
        let tree = self.system.breadth_first(&start, GRAPH_LIMITS, &mut |transition| {
            if let Some(state) = transition.new {
                let label = evaluators.iter_mut().map(|it| it.text(&|list, add| self.elements(state, list, add)));
                let label: Vec<String> = match label.collect() {
                    Ok(label) => label,
                    Err(why) => {
                        mistake = Some(why);
                        return ControlFlow::Break(());
                    }
                };
                let vertex = vertices.iter().position(|it| it.label == label).unwrap_or(vertices.len());
                if vertex == VERTICES_MAX {
                    return ControlFlow::Break(());
                } else if vertex == vertices.len() {
                    vertices.push(Vertex { label, first: transition.to, states: 0 });
                }
                vertices[vertex].states += 1;
                vertex_of_state.push(vertex);
            }
            if let Some((from, action)) = transition.from {
                edges.entry((vertex_of_state[from], vertex_of_state[transition.to])).or_insert(*action);
            }
            ControlFlow::Continue(())
        });
        mistake.map_or(Ok(()), Err)?;
        let vertices = vertices.iter().map(|Vertex { label, first, states }| {
            let path = tree.path_to(*first);
            json!({"label": label, "states": states, "distance": path.len(), "steps": self.links(&[&before[..], &path].concat())})
        });
        let edges = edges.iter().filter(|((from, to), _)| from != to).map(|((from, to), action)| {
            json!({"from": from, "to": to, "example": self.script.words.shorten(&self.system.name(action))})
        });
        Ok(json!({
            "fields": fields,
            "vertices": Value::from_iter(vertices),
            "edges": Value::from_iter(edges),
            "states": vertex_of_state.len(),
            "complete": tree.found.is_none() && tree.stop.is_none(),
        }))
    }
}
