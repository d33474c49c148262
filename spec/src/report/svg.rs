//! A sequence diagram of the steps of a run, as one self-contained SVG.
//!
//! Time runs downwards, with a row for each step. A message is an arrow from the row in which it
//! was sent to the row in which it arrives. A timer is a circle, a restart a cross. The text beside
//! the lanes says what happens in each row, and a dotted line leads to it from the event. No text
//! stands among the lanes, where an arrow could strike through it.
//!
//! Every shape has a class, by which the style sheet of the stateright Explorer colours it, and
//! also its own colours for other viewers. A step that breaks a rule is red in both: its colour is
//! an inline style, which has priority over the style sheet.

use super::{StepKind, StoryStep};
use std::fmt::Write;

const MARGIN: usize = 40;
const ROW: usize = 30;
const LANE_MIN: usize = 100;
/// Estimated width of a character of a label, in a 12-pixel monospaced font.
const CHARACTER: usize = 8;
/// How far the texts below a step are indented, in characters.
const INDENT: usize = 4;
const FONT: &str = "font-family='monospace' font-size='12' xml:space='preserve'";
const LINE: &str = "class='svg-event-line' stroke='#667788' style='fill:none'";
const SHAPE: &str = "class='svg-event-shape' stroke='#667788' fill='#667788'";
const GUIDE: &str = "stroke='#b0bac4' stroke-dasharray='1 4'";
const BROKEN: &str = "style='fill:#d02020;stroke:#d02020'";
const BROKEN_LINE: &str = "style='fill:none;stroke:#d02020'";
const BROKEN_TEXT: &str = "style='fill:#d02020;font-weight:bold'";

/// A position in the diagram, in pixels from its top left corner.
struct Point {
    x: usize,
    y: usize,
}

/// The diagram of `steps`. The lanes named in `lanes` come first, in this order, even if nothing
/// happens there. Those of other nodes and clients follow.
pub fn sequence_diagram(lanes: &[String], steps: &[StoryStep]) -> String {
    with_legend(lanes, steps, &[])
}

/// Like [`sequence_diagram`], with the lines of `legend` below the steps.
pub(crate) fn with_legend(lanes: &[String], steps: &[StoryStep], legend: &[String]) -> String {
    let lanes = all_lanes(lanes, steps);
    let lane_width = lanes.iter().map(|name| name.chars().count() * CHARACTER + 24).max().unwrap_or(0).max(LANE_MIN);
    let plot = Plot { lane_width, lanes: &lanes };
    let placed = place(steps);
    let rows = placed.last().map_or(0, |last| last.row + last.rows());
    let widest = placed
        .iter()
        .map(PlacedStep::text_width)
        .chain(legend.iter().map(|line| line.chars().count() * CHARACTER))
        .max()
        .unwrap_or(0);
    let width = plot.right() + widest + MARGIN;
    let height = MARGIN + (rows + legend.len() + 2) * ROW;

    let mut svg = format!(
        "<svg version='1.1' width='{width}' height='{height}' viewBox='0 0 {width} {height}' xmlns='http://www.w3.org/2000/svg'>\n\
         <defs>\n\
         <marker id='arrow' markerWidth='10' markerHeight='8' refX='10' refY='4' orient='auto' markerUnits='userSpaceOnUse'>\
         <polygon points='0 0, 10 4, 0 8' {SHAPE} /></marker>\n\
         <marker id='arrow-broken' markerWidth='10' markerHeight='8' refX='10' refY='4' orient='auto' markerUnits='userSpaceOnUse'>\
         <polygon points='0 0, 10 4, 0 8' {BROKEN} /></marker>\n\
         </defs>\n"
    );
    for name in &lanes {
        let x = plot.x(name);
        let _ = writeln!(
            svg,
            "<line x1='{x}' y1='{MARGIN}' x2='{x}' y2='{}' class='svg-actor-timeline' stroke='#b0bac4' />\n\
             <text x='{x}' y='{}' text-anchor='middle' class='svg-actor-label' fill='#203040' {FONT} font-weight='bold'>{}</text>",
            height - ROW,
            MARGIN - 12,
            escaped(name),
        );
    }
    for PlacedStep { step, row, .. } in &placed {
        let from = plot.x(&step.actor);
        let to = plot.right() - CHARACTER;
        let y = plot.y(*row);
        let _ = writeln!(svg, "<path d='M {from} {y} H {to}' {GUIDE} />");
    }
    for index in 0..placed.len() {
        draw(&mut svg, &plot, &placed, index);
        write_texts(&mut svg, &plot, &placed[index]);
    }
    for (row, line) in (rows + 1..).zip(legend) {
        let x = plot.right();
        let y = plot.y(row);
        let line = escaped(line);
        let _ = writeln!(svg, "<text x='{x}' y='{y}' fill='#667788' {FONT}>{line}</text>");
    }
    svg.push_str("</svg>\n");
    svg
}

/// Where each lane and each row is, in pixels.
struct Plot<'a> {
    lane_width: usize,
    lanes: &'a [String],
}

impl Plot<'_> {
    fn x(&self, lane: &str) -> usize {
        let index = self.lanes.iter().position(|name| name == lane).unwrap_or(0);
        MARGIN + self.lane_width / 2 + index * self.lane_width
    }

    fn y(&self, row: usize) -> usize {
        MARGIN + row * ROW
    }

    fn right(&self) -> usize {
        MARGIN + self.lanes.len() * self.lane_width
    }
}

/// A step and its position in the diagram. The step takes one row itself, followed by a row for
/// each of its `answers` and rows for each rule that it breaks. Row 0 is the state before the
/// first step.
struct PlacedStep<'a> {
    step: &'a StoryStep,
    row: usize,
    /// The answers that this step sends to clients and that no later step delivers, as pairs of
    /// client and message. A counterexample often ends as soon as a node has sent such an answer.
    answers: Vec<(&'a str, &'a str)>,
}

fn place(steps: &[StoryStep]) -> Vec<PlacedStep<'_>> {
    let mut next = 1;
    let mut placed = Vec::with_capacity(steps.len());
    for (index, step) in steps.iter().enumerate() {
        let is_delivered = |client: &str, message: &str| {
            steps[index + 1..].iter().any(|later| match &later.kind {
                StepKind::Deliver { src, dst, label } => *src == step.actor && dst == client && label == message,
                StepKind::Timeout { .. } | StepKind::Restart { .. } => false,
            })
        };
        let sends = step.sends.iter().map(|(receiver, message, _)| (receiver.as_str(), message.as_str()));
        let answers = sends.filter(|(receiver, message)| is_client(receiver) && !is_delivered(receiver, message));
        let step = PlacedStep { step, row: next, answers: answers.collect() };
        next += step.rows();
        placed.push(step);
    }
    placed
}

impl PlacedStep<'_> {
    fn rows(&self) -> usize {
        1 + self.texts_below().count()
    }

    /// The texts of the rows below the step's own.
    fn texts_below(&self) -> impl Iterator<Item = (String, &'static str)> {
        let answer = |(client, message): &(&str, &str)| (format!("{} → {client}: {message}", self.step.actor), "");
        let rules = self.step.broke.iter().flat_map(|rule| wrap_reason(rule)).map(|line| (line, BROKEN_TEXT));
        self.answers.iter().map(answer).chain(rules)
    }

    fn text_width(&self) -> usize {
        let below = self.texts_below().map(|(text, _)| INDENT + text.chars().count()).max().unwrap_or(0);
        below.max(label(self.step).chars().count()) * CHARACTER
    }
}

fn is_client(lane: &str) -> bool {
    !lane.starts_with("node")
}

/// The lanes in `first`, then those of all others who act, send or receive in `steps`.
fn all_lanes(first: &[String], steps: &[StoryStep]) -> Vec<String> {
    let mut lanes = first.to_vec();
    let mut add = |name: &String| {
        if !lanes.contains(name) {
            lanes.push(name.clone());
        }
    };
    for step in steps {
        add(&step.actor);
        if let StepKind::Deliver { src, dst, .. } = &step.kind {
            add(src);
            add(dst);
        }
        step.sends.iter().for_each(|(receiver, ..)| add(receiver));
    }
    if first.is_empty() {
        // The nodes stand together, and the clients to their right.
        lanes.sort_by_key(|name| (is_client(name), name.clone()));
    }
    lanes
}

fn label(step: &StoryStep) -> String {
    let number = step.number;
    match &step.kind {
        StepKind::Deliver { src, dst, label } => format!("{number:>2}  {src} → {dst}: {label}"),
        // Models other than the replica's represent every event except a delivery as a timeout.
        StepKind::Timeout { node, label } if !step.what.contains("timer") => format!("{number:>2}  {node}: {label}"),
        StepKind::Timeout { node, label } => format!("{number:>2}  {node}: {label} timer"),
        StepKind::Restart { node } if is_first_start(step) => format!("{number:>2}  {node}: first start"),
        StepKind::Restart { node } => format!("{number:>2}  {node}: restart"),
    }
}

/// Returns whether the step is a node's first start, which occurs only in traces. Its kind is
/// `Restart`.
fn is_first_start(step: &StoryStep) -> bool {
    step.what.strip_prefix(&step.actor).is_some_and(|rest| rest.starts_with(" starts ["))
}

/// Wraps a reason at spaces, and returns its first lines. The text of the counterexample has the
/// full reason.
fn wrap_reason(rule: &str) -> Vec<String> {
    const COLUMNS: usize = 80;
    const LINES_MAX: usize = 3;
    let mut lines = Vec::new();
    let mut rest = rule;
    while let Some((end, _)) = rest.char_indices().nth(COLUMNS) {
        let (line, after) = rest.split_at(rest[..end].rfind(' ').map_or(end, |space| space + 1));
        if lines.len() + 1 == LINES_MAX {
            lines.push(format!("{line}…"));
            return lines;
        }
        lines.push(line.to_owned());
        rest = after;
    }
    lines.push(rest.to_owned());
    lines
}

fn write_texts(svg: &mut String, plot: &Plot<'_>, placed: &PlacedStep<'_>) {
    let PlacedStep { step, row, .. } = placed;
    let colour = if step.broke.is_empty() { "" } else { BROKEN_TEXT };
    let mut write = |x: usize, row: usize, colour: &str, text: &str| {
        let y = plot.y(row) + 4;
        let text = escaped(text);
        let _ =
            writeln!(svg, "<text x='{x}' y='{y}' class='svg-event-label' fill='#203040' {FONT} {colour}>{text}</text>");
    };
    write(plot.right(), *row, colour, &label(step));
    for (row, (text, colour)) in (row + 1..).zip(placed.texts_below()) {
        write(plot.right() + INDENT * CHARACTER, row, colour, &text);
    }
}

/// Draws the event of a step, and its answers.
fn draw(svg: &mut String, plot: &Plot<'_>, placed: &[PlacedStep<'_>], index: usize) {
    let PlacedStep { step, row, answers } = &placed[index];
    let is_broken = !step.broke.is_empty();
    match &step.kind {
        StepKind::Deliver { src, dst, .. } => {
            let from = sent_in(placed, index);
            arrow(svg, Point { x: plot.x(src), y: plot.y(from) }, Point { x: plot.x(dst), y: plot.y(*row) }, is_broken);
        }
        StepKind::Timeout { node, .. } => {
            let form = if is_broken { BROKEN } else { SHAPE };
            let _ = writeln!(svg, "<circle cx='{}' cy='{}' r='7' {form} />", plot.x(node), plot.y(*row));
        }
        StepKind::Restart { node } if is_first_start(step) => {
            let form = if is_broken { BROKEN } else { SHAPE };
            let x = plot.x(node);
            let y = plot.y(*row);
            let _ = writeln!(svg, "<path d='M {} {} h 14 l -7 14 z' {form} />", x - 7, y - 7);
        }
        StepKind::Restart { node } => {
            let line = if is_broken { BROKEN_LINE } else { LINE };
            let x = plot.x(node);
            let y = plot.y(*row);
            let left = x - 7;
            let right = x + 7;
            let top = y - 7;
            let bottom = y + 7;
            let _ = writeln!(
                svg,
                "<path d='M {left} {top} L {right} {bottom} M {left} {bottom} L {right} {top}' {line} stroke-width='3' />"
            );
        }
    }
    for (below, (client, _)) in (row + 1..).zip(answers) {
        arrow(
            svg,
            Point { x: plot.x(&step.actor), y: plot.y(*row) },
            Point { x: plot.x(client), y: plot.y(below) },
            is_broken,
        );
    }
}

/// Step `index` delivers a message. Returns the row in which that message's arrow begins: the row
/// of the latest earlier step that sent it.
///
/// If the diagram has no such step, a node's message was sent before the diagram begins, and its
/// arrow starts in row 0. The arrow of a client's request starts one row above the delivery,
/// because the rules treat a request as issued only when it arrives.
fn sent_in(placed: &[PlacedStep<'_>], index: usize) -> usize {
    let delivery = &placed[index];
    let StepKind::Deliver { src, dst, label } = &delivery.step.kind else { return delivery.row };
    let is_sender = |step: &StoryStep| {
        step.actor == *src && step.sends.iter().any(|(to, message, _)| to == dst && message == label)
    };
    match placed[..index].iter().rfind(|earlier| is_sender(earlier.step)) {
        Some(sender) => sender.row,
        None if is_client(src) => delivery.row - 1,
        None => 0,
    }
}

fn arrow(svg: &mut String, from: Point, to: Point, is_broken: bool) {
    let Point { x: x1, y: y1 } = from;
    let Point { x: x2, y: y2 } = to;
    let (line, head) = if is_broken { (BROKEN_LINE, "arrow-broken") } else { (LINE, "arrow") };
    let _ = if x1 == x2 {
        // A message to the sender itself leaves the lane and comes back.
        let out = x1 - 40;
        writeln!(
            svg,
            "<path d='M {x1} {y1} C {out} {y1}, {out} {y2}, {x2} {y2}' marker-end='url(#{head})' {line} stroke-width='2' />"
        )
    } else {
        writeln!(
            svg,
            "<line x1='{x1}' y1='{y1}' x2='{x2}' y2='{y2}' marker-end='url(#{head})' {line} stroke-width='2' />"
        )
    };
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('\'', "&apos;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::{ROW, escaped, sequence_diagram, wrap_reason};
    use crate::report::{StepKind, samples};

    #[test]
    fn a_message_is_drawn_from_where_it_was_sent_to_where_it_arrives() {
        let example = samples::counterexample();
        let svg = sequence_diagram(&[], &example.steps);
        // Sent in step 3 by node 0 (first lane), delivered in step 6 to node 1 (second lane).
        let x0 = 40 + 50;
        let x1 = 40 + 150;
        let wanted = format!("<line x1='{x0}' y1='{}' x2='{x1}' y2='{}'", 40 + 3 * ROW, 40 + 6 * ROW);
        assert!(svg.contains(&wanted), "{wanted} is not in {svg}");
    }

    #[test]
    fn what_is_broken_is_red_and_timers_and_restarts_are_drawn() {
        let svg = sequence_diagram(&[], &samples::counterexample().steps);
        assert!(svg.contains("#d02020;font-weight:bold'>promises-kept: node 1 votes"));
        assert_eq!(svg.matches("<circle").count(), 1);
        assert!(svg.contains("> 5  node 1: restart<"));
        for name in ["node 0", "node 1", "node 2"] {
            assert!(svg.contains(&format!(">{name}</text>")));
        }
    }

    #[test]
    fn an_answer_that_no_step_delivers_is_drawn_and_a_request_begins_just_before_it_arrives() {
        let mut example = samples::counterexample();
        let request =
            StepKind::Deliver { src: "client 3".into(), dst: "node 1".into(), label: "request(#0, read k)".into() };
        example.steps[3].kind = request;
        example.steps[3].sends = vec![("client 3".into(), "reply(#0, k=a v1)".into(), None)];
        let svg = sequence_diagram(&[], &example.steps);
        let arrow = |(from, from_row): (usize, usize), (to, to_row): (usize, usize)| {
            let x1 = 40 + 50 + from * 100;
            let x2 = 40 + 50 + to * 100;
            format!("<line x1='{x1}' y1='{}' x2='{x2}' y2='{}'", 40 + from_row * ROW, 40 + to_row * ROW)
        };
        assert!(svg.contains(&arrow((3, 3), (1, 4))), "the request: {svg}");
        assert!(svg.contains(&arrow((1, 4), (3, 5))), "the answer: {svg}");
        assert!(svg.contains(">node 1 → client 3: reply(#0, k=a v1)<"));
        let delivered =
            StepKind::Deliver { src: "node 1".into(), dst: "client 3".into(), label: "reply(#0, k=a v1)".into() };
        example.steps[4].actor = "client 3".into();
        example.steps[4].kind = delivered;
        assert_eq!(sequence_diagram(&[], &example.steps).matches("reply(#0").count(), 1);
    }

    #[test]
    fn no_text_stands_where_arrows_run() {
        let svg = sequence_diagram(&[], &samples::counterexample().steps);
        let numbers = |line: &str, names: [&str; 2]| {
            names.map(|name| line.split(&format!(" {name}='")).nth(1)?.split('\'').next()?.parse::<usize>().ok())
        };
        let arrows = svg.lines().filter(|line| line.contains("marker-end"));
        let ends = arrows.flat_map(|line| [numbers(line, ["x1", "y1"]), numbers(line, ["x2", "y2"])]);
        let right = ends.clone().filter_map(|[x, _]| x).max();
        let top = ends.filter_map(|[_, y]| y).min();
        let texts: Vec<&str> = svg.lines().filter(|line| line.starts_with("<text")).collect();
        assert!(right.is_some() && texts.len() > 6);
        for text in texts {
            let [x, y] = numbers(text, ["x", "y"]);
            assert!(x > right.map(|right| right + 40) || y < top, "{text}");
        }
    }

    #[test]
    fn a_long_reason_takes_three_lines_at_most() {
        let reason = "word → ".repeat(20);
        assert_eq!((wrap_reason(&reason).len(), wrap_reason(&reason).concat()), (2, reason));
        let endless = wrap_reason(&"→".repeat(1000));
        assert!(endless.len() == 3 && endless[2].ends_with('…'));
    }

    #[test]
    fn lanes_that_are_given_come_first() {
        let svg =
            sequence_diagram(&["node 2".into(), "node 0".into(), "idle".into()], &samples::counterexample().steps);
        let at = |name: &str| svg.find(&format!(">{name}</text>")).unwrap();
        assert!(at("node 2") < at("node 0") && at("node 0") < at("idle") && at("idle") < at("node 1"));
    }

    #[test]
    fn names_cannot_break_the_markup_and_no_steps_still_draw() {
        assert_eq!(escaped("a<b & 'c'"), "a&lt;b &amp; &apos;c&apos;");
        assert!(sequence_diagram(&[], &[]).ends_with("</svg>\n"));
        let mut example = samples::counterexample();
        example.steps[1].kind =
            StepKind::Deliver { src: "node 1".into(), dst: "node 1".into(), label: "Vote<'a'>".into() };
        assert!(sequence_diagram(&[], &example.steps).contains("<path d='M 190 40 C"));
    }
}
