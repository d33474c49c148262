"""Lists the mutants of a Rust file, and writes them all into one text (mutant schemata).

Each mutant wraps a piece of the original in a call of `switch.rs`. Types are not known here, so the
operators are those that keep the type of an expression. Tests, constants, `const fn`, the arguments
of macros and coverage points are not mutated. Nor is `impl Hash`, on which no rule depends.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

import tree_sitter_rust
from tree_sitter import Language, Node, Parser

SWITCH = "crate::switch"
# Stands for the number of the mutant in its code.
NUMBER = "\0"
QUOTED_MAX = 70

LOGICAL = ("&&", "||")
COMPARISONS = ("==", "!=", "<", "<=", ">", ">=")
OPERATORS = {"<": "<=", "<=": "<", ">": ">=", ">=": ">", "+": "-", "-": "+", "*": "+", "/": "*", "%": "/"}
OPERATORS |= {"<<": ">>", ">>": "<<", "&": "|", "|": "&", "^": "|", "+=": "-=", "-=": "+=", "|=": "&=", "&=": "|="}
METHODS = {"min": "max", "any": "all", "is_some_and": "is_none_or", "saturating_add": "saturating_sub"}
METHODS |= {other: one for one, other in METHODS.items()}
TAKES_PREDICATE = re.compile(r"any|all|filter|find|position|retain|(take|skip)_while|is_\w+_(and|or)")
# `may_fail` counts voters.
RETURNS_BOOL = re.compile(r"any|all|contains(_key)?|(?!may_fail$)(is|has|are|may)_\w+")
RESULTS = {
    r"": [""],
    r"bool": ["true", "false"],
    r"[ui](\d+|size)|Slot": ["0", "1"],
    r"Option<.*": ["None"],
    r"(Vec|BTreeSet|BTreeMap)<.*|String": ["Default::default()"],
    r"(\w+::)?Result<\(\).*": ["Ok(())"],
}
NOT_RUN = {"const_item", "const_block", "static_item", "function_item"}
NOT_RUN |= {"type_arguments", "macro_invocation", "attribute_item"}
STORE_STEPS = ("apply", "raise_level", "read", "poll", "get")


@dataclass(frozen=True)
class Wrap:
    """Text to put before and after the bytes from `start` to `end`."""

    start: int
    end: int
    before: str
    after: str = ""


@dataclass(frozen=True)
class Mutant:
    # `FUNCTION: CHANGE`. It has no line number, so it outlasts edits elsewhere.
    name: str
    line: int
    wrap: Wrap


def text(node: Node | None) -> str:
    return node.text.decode() if node and node.text else ""


def field(node: Node, name: str) -> Node:
    child = node.child_by_field_name(name)
    assert child, f"`{text(node)}` has no {name}"
    return child


def parts(node: Node) -> list[Node]:
    return [child for child in node.named_children if not child.type.endswith("comment")]


def operator(node: Node | None) -> str:
    if node and node.type == "let_chain":
        return "&&"
    return text(node.child_by_field_name("operator")) if node else ""


def method(node: Node | None) -> str:
    """The name of the method, if `node` calls one. An `all` without a predicate is not the iterator's."""
    function = node.child_by_field_name("function") if node and node.type == "call_expression" else None
    return text(function.child_by_field_name("field")) if function and not text(node).endswith(".all()") else ""


def quoted(node: Node) -> str:
    line = re.sub(r"\s+", " ", re.sub(r"\s+(?=\.\w)|//.*", "", text(node)))
    return f"`{line}`" if len(line) <= QUOTED_MAX else f"`{line[: QUOTED_MAX - 25]}…{line[-24:]}`"


def mutant(node: Node, change: str, before: str, after: str = "") -> Mutant:
    return Mutant(change, node.start_point.row + 1, Wrap(node.start_byte, node.end_byte, before, after))


def variant(node: Node, change: str, part: Node, new: str) -> Mutant:
    """Runs a copy of `node` in which `part` is replaced."""
    source = text(node).encode()
    copy = source[: part.start_byte - node.start_byte].decode(), source[part.end_byte - node.start_byte :].decode()
    return mutant(node, change, f"(if {SWITCH}::on({NUMBER}) {{ {new.join(copy)} }} else {{ ", " })")


def result_type(node: Node) -> str | None:
    """The type of `node` if it is a statement or the result of a function. `()` is empty."""
    parent = node.parent
    if parent is None:
        return None
    if parent.type == "function_item":
        return text(parent.child_by_field_name("return_type"))
    if parent.type == "expression_statement" and text(parent).endswith(";"):
        return "" if node.type != "match_expression" or "=> {}" in text(node) else None
    if parent.type in ("for_expression", "while_expression") and node == field(parent, "body"):
        return ""
    if parent.type == "block":
        return result_type(parent) if node == parts(parent)[-1] else ""
    if parent.type == "if_expression" and node != field(parent, "condition"):
        return result_type(parent) if parent.child_by_field_name("alternative") else ""
    passes_on = parent.type in ("expression_statement", "else_clause", "match_block", "match_arm")
    return result_type(parent) if passes_on or node.type == "match_block" else None


def is_condition(node: Node) -> bool:
    parent = node.parent
    assert parent
    if node == parent.child_by_field_name("condition") or operator(parent) in LOGICAL:
        return True
    if parent.type == "closure_expression" and parent.parent and node == field(parent, "body"):
        call = parent.parent.parent
        if node.type != "block" and TAKES_PREDICATE.fullmatch(method(call)):
            return True
    if node.type == "unary_expression":
        return text(node).startswith("!")
    is_known = node.type == "boolean_literal" or operator(node) in LOGICAL + COMPARISONS
    is_macro = node.type == "macro_invocation" and text(field(node, "macro")) == "matches"
    is_result = node.type == "call_expression" and result_type(node) == "bool"
    return is_known or is_macro or is_result or bool(RETURNS_BOOL.fullmatch(method(node)))


def conditions(node: Node) -> Iterator[Mutant]:
    """Makes a condition always true, or always false. That is finer than to negate it, or to swap
    `&&` and `||`: a check that refutes these mutants has seen each operand decide."""
    parent = node.parent
    assert parent
    if not is_condition(node) or parent.type in ("unary_expression", "parenthesized_expression"):
        return
    if node.type in ("let_condition", "let_chain"):
        if parent.type != "let_chain":
            yield mutant(node, f"{quoted(node)} is false", "", f" && !{SWITCH}::on({NUMBER})")
        return
    # To make one operand of `&&` false is to make the whole false. To make the whole true is
    # coarser than to make an operand true.
    needless = {"&&": "false", "||": "true"}.get(operator(parent)), {"&&": "true", "||": "false"}.get(operator(node))
    if operator(node) in LOGICAL and operator(parent) in LOGICAL and operator(node) != operator(parent):
        needless = needless[0], None
    for value in ("true", "false"):
        if value not in needless and value != text(node):
            yield mutant(node, f"{quoted(node)} is {value}", f"{SWITCH}::force({NUMBER}, {value}, ", ")")


def operations(node: Node) -> Iterator[Mutant]:
    # The parser takes the ranges `..*end` and `start..*end` for products.
    if (new := OPERATORS.get(operator(node))) and not text(field(node, "left")).endswith(".."):
        yield variant(node, f"{quoted(node)} with {new}", field(node, "operator"), new)
    if operator(node) in ("+", "-"):
        right = field(node, "right")
        yield mutant(right, f"{quoted(node)} with {operator(node)} 0", f"{SWITCH}::zero({NUMBER}, ", ")")
    if new := METHODS.get(method(node)):
        yield variant(node, f"{quoted(node)} with {new}", field(field(node, "function"), "field"), new)


def deletions(node: Node) -> Iterator[Mutant]:
    is_statement = node.type == "call_expression" and result_type(node) == ""
    # The parser takes the range `..=end` and the closure `|x| _ = f(x)` for assignments.
    is_assignment = node.type in ("assignment_expression", "compound_assignment_expr")
    is_assignment &= not text(node).startswith(("..=", "|"))
    if is_statement or is_assignment:
        yield mutant(node, f"without {quoted(node)}", f"if !{SWITCH}::on({NUMBER}) {{ ", "; }")
    if node.type == "struct_expression":
        fields = parts(field(node, "body"))
        for given in fields[:-1] if fields and fields[-1].type == "base_field_initializer" else []:
            # The comma stays, so the field gives way to one that the compiler leaves out.
            yield variant(node, f"without the field {quoted(given)}", given, "#[cfg(any())] deleted: ()")
    if node.type == "match_block":
        *patterns, last = [field(arm, "pattern") for arm in parts(node) if arm.type == "match_arm"]
        for pattern in patterns if text(last) == "_" else []:
            if not pattern.child_by_field_name("condition"):
                yield mutant(pattern, f"without the arm {quoted(pattern)}", "", f" if !{SWITCH}::on({NUMBER})")


def results(function: Node) -> Iterator[Mutant]:
    body, returned = field(function, "body"), text(function.child_by_field_name("return_type"))
    *before, last = parts(body) or [body]
    # The mutants of a final condition do the same.
    if returned == "bool" and is_condition(last) and not any("return" in text(part) for part in before):
        return
    for value in next((values for kind, values in RESULTS.items() if re.fullmatch(kind, returned, re.DOTALL)), []):
        code = f" if {SWITCH}::on({NUMBER}) {{ return {value}; }}"
        yield mutant(body.children[0], f"returns {value or 'at once'}", "", code)


def expressions(node: Node) -> Iterator[Node]:
    """What is evaluated below `node`, the outer before the inner."""
    for index, child in enumerate(node.children):
        if child.type.endswith("comment") or re.match(r"\w+Point::\w+\s*\.hit", text(child)):
            continue
        name = node.field_name_for_child(index)
        is_pattern = name == "pattern" and child.type != "match_pattern"
        is_pattern |= node.type == "match_pattern" and name != "condition"
        if child.is_named and not is_pattern and name not in ("type", "length"):
            yield child
            if child.type not in NOT_RUN:
                yield from expressions(child)


def functions(node: Node) -> Iterator[Node]:
    attributes = ""
    for child in parts(node):
        if child.type == "attribute_item":
            attributes += text(child)
            continue
        if "cfg(test)" not in attributes and text(child.child_by_field_name("trait")) != "Hash":
            if child.type != "function_item":
                yield from functions(child)
            elif not any(part.type == "function_modifiers" and "const" in text(part) for part in child.children):
                yield child
        attributes = ""


def parse(source: bytes) -> Node:
    root = Parser(Language(tree_sitter_rust.language())).parse(source).root_node
    if root.has_error:
        raise ValueError("it cannot be parsed")
    return root


def mutants(source: bytes) -> list[Mutant]:
    """Every mutant of `source`. Those that would have the same name are numbered."""
    found = []
    seen: Counter[str] = Counter()
    for function in functions(parse(source)):
        nodes = expressions(field(function, "body"))
        inner = (one for node in nodes for kind in (deletions, conditions, operations) for one in kind(node))
        for one in (*results(function), *inner):
            name = f"{text(field(function, 'name'))}: {one.name}"
            seen[name] += 1
            found.append(replace(one, name=name if seen[name] == 1 else f"{name} ({seen[name]})"))
    return found


def numbered(wrap: Wrap, number: int) -> Wrap:
    return replace(wrap, before=wrap.before.replace(NUMBER, str(number)), after=wrap.after.replace(NUMBER, str(number)))


def steps(source: bytes) -> Iterator[Wrap]:
    """Makes steps for `switch.rs` of the replica's handlers, the identity's public methods, and
    what the store applies and answers."""
    for function in functions(parse(source)):
        name, body = text(field(function, "name")), field(function, "body")
        block = function.parent and function.parent.parent
        owner = text(block and block.child_by_field_name("type"))
        parameters = parts(field(function, "parameters"))
        receiver = text(parameters[0]) if parameters else ""
        if owner == "Replica<S>" and name in ("on_msg", "on_timeout"):
            copy = "let message = message.clone();" if name == "on_msg" else ""
            before = f"{{ {SWITCH}::handler::<Self>(state, out, &|state, out| {{ {copy} "
            yield Wrap(body.start_byte, body.end_byte, before, " }) }")
        is_value = not re.search("&|impl ", text(function.child_by_field_name("return_type")))
        # A step is repeated, and an argument such as an iterator can be used only once.
        is_repeatable = "impl " not in text(field(function, "parameters"))
        of_identity = owner == "Identity" and text(function).startswith("pub fn") and is_repeatable
        if (of_identity or (owner == "Mvcc" and name in STORE_STEPS)) and receiver.startswith("&") and is_value:
            arguments = ", ".join(text(field(parameter, "pattern")) for parameter in parameters[1:])
            call = f"{SWITCH}::method(&*self, |this| this.{name}({arguments}))"
            keep = "*self = after;" if receiver == "&mut self" else ""
            before = f"{{ if let Some((result, after)) = {call} {{ {keep} return result; }} "
            yield Wrap(body.start_byte, body.end_byte, before, " }")


def wrapped(source: bytes, wraps: Iterable[Wrap]) -> bytes:
    """Applies `wraps`. Of those around the same bytes, the first is the outermost."""
    insertions = []
    for index, wrap in enumerate(sorted(wraps, key=lambda wrap: (wrap.start, -wrap.end))):
        insertions += [(wrap.start, 1, index, wrap.before), (wrap.end, 0, -index, wrap.after)]
    result, done = b"", 0
    for at, _, _, inserted in sorted(insertions):
        result, done = result + source[done:at] + inserted.encode(), at
    return result + source[done:]
