#!/usr/bin/env python3
"""Freezes the Rust API of a release, for the tests in `api.rs`. Run it once for each release.

It writes to tests/data/api:

items.rs        a program that uses every public item of every release; new items are added to it
COMMIT.tar.xz   the examples of that commit

Items with `#[doc(hidden)]` and new items of the verification tools are outside the promise.

Then add the release to `api.rs`, and any crate that the compiler asks for to `Cargo.toml`.
"""

from __future__ import annotations

import argparse
import json
import lzma
import os
import re
import subprocess
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from api_union import Union, alias
from releases import ROOT, released_sources

Json = dict[str, Any]
# The version of rustdoc's JSON that this script reads: that of Rust 1.100.
FORMAT = 61
PROGRAMS = ["examples", "model/examples"]
# The verification tools keep the items that 0.3.0 released, and promise no others.
TOOLS = {"mutant_patch", "paxos_digest", "paxos_engine", "paxos_original", "paxos_rules", "paxos_spec"}
# These crates promise no item under their own names, so there is nothing to import.
HIDDEN = {"paxos_agreement", "paxos_rules_core", "source_snapshot"}
# The items of these crates are promised only under the paths that other crates give them.
REEXPORTED = {"paxos_certificates", "paxos_consensus", "paxos_storage", "paxos_store"}
# Rustdoc names a foreign item by where it is defined, which is often a private module.
FOREIGN = [
    (r"(?:core|alloc|std)::(\w+)::.*?(\w+)", r"std::\1::\2"),
    (r"clap_builder::.*?(\w+)", r"clap::\1"),
    (r"futures_core::(.*)", r"futures_util::\1"),
    (r"rustls_pki_types::(.*)", r"rustls::pki_types::\1"),
    (r"serde_core::(.*)", r"serde::\1"),
    (r"(tokio::net|stateright::semantics|imbl|metrics_exporter_prometheus|toml)::.*?(\w+)", r"\1::\2"),
    (r"ureq::error::(.*)", r"ureq::\1"),
]
# Traits that stable Rust cannot name, or on which programs hardly depend.
IGNORED = {"Drop", "Freeze", "RefUnwindSafe", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin", "UnwindSafe"}
TYPES = ("struct", "enum", "type_alias", "trait")
# Stands for a type that has no public path.
UNNAMED = "_"


@dataclass(frozen=True)
class Item:
    """An item in the JSON of one crate."""

    crate: str
    id: int
    json: Json = field(compare=False)

    @property
    def kind(self) -> str:
        return str(next(iter(self.json["inner"])))

    @property
    def inner(self) -> Any:
        return self.json["inner"][self.kind]

    @property
    def name(self) -> str:
        return str(self.json["name"])

    @property
    def exhaustive(self) -> bool:
        return "non_exhaustive" not in self.json["attrs"]

    @property
    def is_hidden(self) -> bool:
        return {"other": "#[doc(hidden)]"} in self.json["attrs"]


class Api:
    """The public items of all crates, and every path to each."""

    def __init__(self, crates: dict[str, Json], frozen: set[str]) -> None:
        self.crates = crates
        self.defined = {
            (tuple(summary["path"]), summary["kind"]): int(number)
            for crate in crates.values()
            for number, summary in crate["paths"].items()
            if summary["crate_id"] == 0
        }
        self.modules: dict[str, list[str]] = {}
        self.paths: dict[Item, list[str]] = {}
        self.imports: dict[str, str] = {}
        # Breadth first, so an item's first path is its shortest.
        roots = sorted(crates.keys() - REEXPORTED - TOOLS - HIDDEN)
        queue = deque((name, self.item(name, crates[name]["root"]), True) for name in roots)
        seen = {module for _, module, _ in queue}
        while queue:
            path, module, is_first = queue.popleft()
            members = sorted(self.members(module), key=lambda member: member[0])
            self.modules[path] = sorted({name for name, _ in members})
            for name, item in members:
                if item and item.kind == "module":
                    queue.append((f"{path}::{name}", item, item not in seen))
                    seen.add(item)
                elif item and is_first:
                    self.paths.setdefault(item, []).append(f"{path}::{name}")
        # A new, shorter path to a type would repeat every assertion that names the type.
        for paths in self.paths.values():
            paths.sort(key=lambda path: path not in frozen)

    def item(self, crate: str, number: int) -> Item:
        return Item(crate, number, self.crates[crate]["index"][str(number)])

    def children(self, parent: Item, numbers: Iterable[int]) -> list[Item]:
        return [item for number in numbers if not (item := self.item(parent.crate, number)).is_hidden]

    def resolve(self, crate: str, number: int) -> Item | str:
        """Returns one of our items, or the public path of a foreign one."""
        index, summary = self.crates[crate]["index"], self.crates[crate]["paths"].get(str(number))
        if index.get(str(number), {}).get("crate_id") == 0:
            return self.item(crate, number)
        if summary and summary["path"][0] not in self.crates:
            path = "::".join(summary["path"])
            return next((match.expand(to) for at, to in FOREIGN if (match := re.fullmatch(at, path))), path)
        home = summary and self.defined.get((tuple(summary["path"]), summary["kind"]))
        if home is None or str(home) not in self.crates[summary["path"][0]]["index"]:
            return UNNAMED
        return self.item(summary["path"][0], home)

    def members(self, module: Item) -> Iterator[tuple[str, Item | None]]:
        for item in self.children(module, module.inner["items"]):
            if item.kind != "use":
                yield item.name, item
                continue
            target = self.resolve(item.crate, item.inner["id"])
            if item.inner["is_glob"]:
                assert isinstance(target, Item) and target.kind == "module", item.inner
                yield from self.members(target)
            elif not isinstance(target, Item):
                yield item.inner["name"], None
            elif not target.is_hidden:
                yield item.inner["name"], target

    def short(self, target: Item | str) -> str:
        """Returns the name under which the program imports a type or a trait."""
        path = self.paths.get(target, [UNNAMED])[0] if isinstance(target, Item) else target
        return path if path == UNNAMED else alias(self.imports, path)


# The bounds of each generic parameter or other type. Parameters come first, in their order.
Bounds = dict[str, list[str]]


def merged(*all_bounds: Bounds) -> Bounds:
    result: Bounds = {}
    for bounds in all_bounds:
        for subject, more in bounds.items():
            result[subject] = list(dict.fromkeys(result.get(subject, []) + more))
    return result


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


def declared(bounds: Bounds) -> tuple[str, str]:
    """Returns a list of generic parameters and a `where` clause."""
    texts = {subject: f"{subject}: {' + '.join(of)}" if of else subject for subject, of in bounds.items()}
    parameters = [subject for subject in bounds if re.fullmatch(r"('|const )?\w+", subject) and subject != "Self"]
    others = ", ".join(texts[subject] for subject in bounds if subject not in parameters and bounds[subject])
    parameters.sort(key=lambda name: not name.startswith("'"))
    return angled(texts[name] for name in parameters), f" where {others}" if others else ""


@dataclass(frozen=True)
class Syntax:
    """Writes the types of one crate's JSON as Rust."""

    api: Api
    crate: str
    # What to write for `Self` and other generic parameters, and for an elided lifetime.
    substitutes: dict[str, str] = field(default_factory=dict)
    elided: str = "'_"

    def type(self, json: Json) -> str:
        ((kind, inner),) = json.items()
        if kind == "resolved_path":
            return self.path(inner)
        if kind in ("generic", "primitive"):
            return "!" if inner == "never" else str(self.substitutes.get(inner, inner))
        if kind == "tuple":
            return f"({', '.join(map(self.type, inner))}{',' * (len(inner) == 1)})"
        if kind == "slice":
            return f"[{self.type(inner)}]"
        if kind == "array":
            return f"[{self.type(inner['type'])}; {inner['len']}]"
        if kind == "borrowed_ref":
            lifetime, target = self.lifetime(inner["lifetime"]), self.type(inner["type"])
            target = f"({target})" if re.match(r"(dyn|impl) .* \+ ", target) else target
            return f"&{lifetime} {'mut ' * inner['is_mutable']}{target}".replace("&'_ ", "&", 1)
        if kind == "impl_trait":
            return "impl " + " + ".join(self.bounds(inner))
        if kind == "dyn_trait":
            outlives = [self.lifetime(inner["lifetime"])] if inner["lifetime"] else []
            return "dyn " + " + ".join([*map(self.trait, inner["traits"]), *outlives])
        if kind == "function_pointer":
            inputs = [of for _, of in inner["sig"]["inputs"]]
            return f"{self.binder(inner)}fn{self.call(inputs, inner['sig']['output'])}"
        assert kind == "qualified_path", f"this script does not know {json}"
        owner, trait = self.type(inner["self_type"]), inner["trait"]
        owner = f"<{owner} as {self.path(trait)}>" if trait["path"] else owner
        return f"{owner}::{inner['name']}{self.arguments(inner['args'])}"

    def lifetime(self, name: str | None) -> str:
        return self.elided if name in (None, "'_") else str(name)

    def path(self, json: Json, *more: str) -> str:
        name = self.api.short(self.api.resolve(self.crate, json["id"]))
        return name if name == UNNAMED else name + self.arguments(json["args"], *more)

    def call(self, inputs: list[Json], output: Json | None) -> str:
        inner = replace(self, elided="'_")
        return f"({', '.join(map(inner.type, inputs))})" + (f" -> {inner.type(output)}" if output else "")

    def arguments(self, json: Json | None, *more: str) -> str:
        if json and "parenthesized" in json:
            return self.call(json["parenthesized"]["inputs"], json["parenthesized"]["output"])
        inner = json["angle_bracketed"] if json else {"args": [], "constraints": []}
        return angled([*map(self.argument, inner["args"]), *map(self.constraint, inner["constraints"]), *more])

    def argument(self, json: Json) -> str:
        if "const" in json:
            return str(json["const"]["expr"])
        return self.lifetime(json["lifetime"]) if "lifetime" in json else self.type(json["type"])

    def constraint(self, json: Json) -> str:
        if "equality" in json["binding"]:
            return f"{json['name']} = {self.type(json['binding']['equality']['type'])}"
        return f"{json['name']}: {' + '.join(self.bounds(json['binding']['constraint']))}"

    def binder(self, json: Json) -> str:
        names = angled(parameter["name"] for parameter in json["generic_params"])
        return f"for{names} " if names else ""

    def trait(self, json: Json) -> str:
        return self.binder(json) + "?" * (json.get("modifier") == "maybe") + self.path(json["trait"])

    def bounds(self, bounds: list[Json]) -> list[str]:
        kept = [bound for bound in bounds if "use" not in bound]
        return [self.trait(it["trait_bound"]) if "trait_bound" in it else self.lifetime(it["outlives"]) for it in kept]

    def generics(self, json: Json) -> Bounds:
        result: Bounds = {}
        for parameter in explicit(json):
            ((kind, inner),) = parameter["kind"].items()
            if kind == "const":
                result[f"const {parameter['name']}"] = [self.type(inner["type"])]
            else:
                name = str(self.substitutes.get(parameter["name"], parameter["name"]))
                result[name] = self.bounds(inner["bounds"]) if kind == "type" else inner["outlives"]
        for predicate in json["where_predicates"]:
            inner = predicate["bound_predicate"]
            # A bound on a type without parameters holds or fails by itself.
            if inner["type"].get("resolved_path", {}).get("args", True):
                subject = self.binder(inner) + self.type(inner["type"])
                result = merged(result, {subject: self.bounds(inner["bounds"])})
        return result

    def implied(self, json: Any) -> Bounds:
        """Returns the bounds without which a type is not well-formed. An alias does not state them."""
        if not isinstance(json, (dict, list)):
            return {}
        found = [self.implied(part) for part in (json.values() if isinstance(json, dict) else json)]
        if isinstance(json, dict) and "self_type" in json and json["trait"]["path"]:
            found.append({self.type(json["self_type"]): [self.path(json["trait"])]})
        if isinstance(json, dict) and "id" in json and "angle_bracketed" in (json["args"] or {}):
            target = self.api.resolve(self.crate, json["id"])
            if isinstance(target, Item):
                given = map(self.argument, json["args"]["angle_bracketed"]["args"])
                inner = Syntax(self.api, target.crate, dict(zip(names(target.inner["generics"]), given)))
                found.append(inner.generics(target.inner["generics"]))
                found.append(inner.implied(target.inner.get("type")))
        return merged(*found)


def explicit(generics: Json) -> list[Json]:
    """Returns the generic parameters, without those that stand for an `impl Trait`."""
    return [it for it in generics["params"] if not it["kind"].get("type", {}).get("is_synthetic")]


def names(generics: Json) -> list[str]:
    return [parameter["name"] for parameter in explicit(generics)]


def letters(count: int) -> list[str]:
    return [chr(ord("a") + number % 26) * (1 + number // 26) for number in range(count)]


class Program:
    """A program that compiles only while each item is what it was."""

    def __init__(self, api: Api) -> None:
        self.api = api
        self.lines: list[str] = []
        self.impls: dict[tuple[str, str], tuple[Bounds, list[str]]] = {}
        # The names of the prelude keep their meaning.
        for path in ["boxed::Box", "option::Option", "result::Result", "error::Error", "future::Future"]:
            api.short(f"std::{path}")
        for item, paths in sorted(api.paths.items(), key=lambda entry: entry[1]):
            self.item(item, paths)
        for crate, documentation in sorted(api.crates.items()):
            for item in (api.item(crate, number) for number in sorted(map(int, documentation["index"]))):
                if item.kind == "impl" and item.json["crate_id"] == 0 and item.inner["trait"] and not item.is_hidden:
                    self.trait_impl(item)
        for (of, _), (bounds, traits) in sorted(self.impls.items()):
            self.function("is", bounds, [of], f"impl {' + '.join(traits)}", "a")

    def function(self, name: str, bounds: Bounds, inputs: list[str], output: str, body: str, prefix: str = "") -> None:
        """Adds a function whose arguments are `a`, `b` and so on."""
        self.lines.append(f"{prefix}{signature(name, bounds, inputs, output)} {{ {body} }}")

    def item(self, item: Item, paths: list[str]) -> None:
        syntax = Syntax(self.api, item.crate)
        if item.kind == "function":
            for path in paths:
                self.call(syntax, item, {}, path)
        elif item.kind == "constant":
            self.lines += [f"const _: {syntax.type(item.inner['type'])} = {path};" for path in paths]
        elif item.kind in TYPES:
            self.type(item, paths)
        else:
            assert item.kind in ("macro", "proc_macro"), f"this script does not know the {item.kind} {paths[0]}"

    def type(self, item: Item, paths: list[str]) -> None:
        generics, name = item.inner["generics"], self.api.short(item)
        arguments = angled(names(generics))
        this = name + arguments
        syntax = Syntax(self.api, item.crate, {"Self": "This" if item.kind == "trait" else this})
        bounds = syntax.generics(generics)
        if item.kind == "trait":
            self.trait(syntax, item, bounds, this)
            for path in paths[1:]:
                self.function("same", bounds, [f"impl {path}{arguments}"], f"impl {this}", "a")
            return
        if item.kind == "type_alias":
            implied = syntax.implied(item.inner["type"])
            direct = {subject: of for subject, of in implied.items() if subject in bounds and of}
            indirect = {subject: of for subject, of in implied.items() if arguments and arguments in subject}
            bounds = merged(bounds, direct or indirect)
            self.function("alias", bounds, [this], syntax.type(item.inner["type"]), "a")
        elif item.kind == "enum":
            self.enum(syntax, item, bounds, name)
        else:
            self.struct(syntax, item, bounds, name)
        for path in paths[1:]:
            self.function("same", bounds, [path + arguments], this, "a")
        self.defaults(syntax, generics, bounds, name)
        for impl in self.api.children(item, item.inner.get("impls", [])):
            if not impl.inner["trait"]:
                self.inherent_impl(impl, name)

    def defaults(self, syntax: Syntax, generics: Json, bounds: Bounds, name: str) -> None:
        given = {it["name"]: it["kind"].get("type", {}).get("default") for it in generics["params"]}
        defaults = {parameter: syntax.type(default) for parameter, default in given.items() if default}
        if defaults:
            required = {parameter: bounds[parameter] for parameter in given if parameter not in defaults}
            for parameter, default in defaults.items():
                required = {it: [re.sub(rf"\b{parameter}\b", default, b) for b in of] for it, of in required.items()}
            whole = angled(defaults.get(parameter, parameter) for parameter in given)
            self.function("defaults", required, [name + angled(required)], name + whole, "a")

    def fields(self, syntax: Syntax, item: Item) -> tuple[dict[str, str], bool]:
        """Returns the public fields of a struct or variant with their types, and whether those are all."""
        numbers, whole = [], item.exhaustive
        if isinstance(item.inner["kind"], dict):
            ((kind, inner),) = item.inner["kind"].items()
            numbers = inner if kind == "tuple" else inner["fields"] + [None] * inner["has_stripped_fields"]
        fields = self.api.children(item, (number for number in numbers if number is not None))
        return {it.name: syntax.type(it.inner) for it in fields}, whole and len(fields) == len(numbers)

    def struct(self, syntax: Syntax, item: Item, bounds: Bounds, name: str) -> None:
        fields, whole = self.fields(syntax, item)
        this = syntax.substitutes["Self"]
        if whole:
            self.function("build", bounds, list(fields.values()), this, name + literal(item, fields))
        elif fields:
            body = " ".join(f"has::<{of}>(&a.{field});" for field, of in fields.items())
            self.function("read", bounds, [this], "", body)

    def enum(self, syntax: Syntax, item: Item, bounds: Bounds, name: str) -> None:
        arms = []
        for variant in self.api.children(item, item.inner["variants"]):
            fields, whole = self.fields(syntax, variant)
            assert whole, f"this script cannot match {name}::{variant.name}"
            pins = "".join(f" has::<{of}>({it});" for it, of in zip(letters(len(fields)), fields.values()))
            arms.append(f"{name}::{variant.name}{literal(variant, fields)} => {{{pins}{' ' * bool(pins)}}}")
        arms += [] if item.exhaustive else ["_ => {}"]
        self.function("matches", bounds, [syntax.substitutes["Self"]], "", f"match &a {{ {' '.join(arms)} }}")

    def inherent_impl(self, impl: Item, name: str) -> None:
        this = Syntax(self.api, impl.crate, elided="'this").type(impl.inner["for"])
        syntax = Syntax(self.api, impl.crate, {"Self": this})
        bounds = merged({"'this": []} if "'this" in this else {}, syntax.generics(impl.inner["generics"]))
        self.associated(syntax, impl, bounds, this.replace("<", "::<", 1))

    def associated(self, syntax: Syntax, parent: Item, bounds: Bounds, owner: str) -> None:
        for item in self.api.children(parent, parent.inner["items"]):
            path = f"{owner}::{item.name}"
            if item.kind == "function":
                self.call(syntax, item, bounds, path)
            elif item.kind == "assoc_const":
                output = replace(syntax, elided="'static").type(item.inner["type"])
                self.function("constant", bounds, [], output, path)

    def call(self, syntax: Syntax, item: Item, outer: Bounds, path: str) -> None:
        bounds, inputs, output = parts(syntax, item)
        header, generics = item.inner["header"], item.inner["generics"]
        types = angled(name for name in names(generics) if not name.startswith("'"))
        body = f"{path}{'::' * bool(types)}{types}({', '.join(letters(len(inputs)))})"
        if not is_named(" ".join([*inputs, output])):
            # A signature cannot leave a type open, so only the function's path is pinned.
            inputs, output, body = [], "", f"let _ = {body.rpartition('(')[0]};"
        elif header["is_async"]:
            inputs = [f"{of} + Send" if of.startswith("impl ") else of for of in inputs]
            output = f"impl Future<Output = {output or '()'}> + Send"
        prefix = "const " * header["is_const"] + "unsafe " * header["is_unsafe"]
        self.function("call", merged(outer, bounds), inputs, output, body, prefix)

    def trait(self, syntax: Syntax, item: Item, bounds: Bounds, this: str) -> None:
        """Uses each item of a trait, and implements the trait with its required items alone."""
        user = merged(bounds, {"This": [this]})
        self.associated(syntax, item, user, f"<This as {this}>")
        members = self.api.children(item, item.inner["items"])
        if item.inner["is_dyn_compatible"] and all(member.kind == "function" for member in members):
            self.function("object", bounds, [f"&dyn {this}"], "", "")
        if any("generic" in it.inner["for"] for it in self.api.children(item, item.inner["implementations"])):
            return
        syntax = replace(syntax, substitutes={})
        body = []
        for member in members:
            if member.kind == "assoc_type":
                body.append(f"type {member.name} = This::{member.name};")
            elif member.kind == "assoc_const" and member.inner["value"] is None:
                body.append(f"const {member.name}: {syntax.type(member.inner['type'])} = This::{member.name};")
            elif member.kind == "function" and not member.inner["has_body"]:
                inputs = [(name, syntax.type(of)) for name, of in member.inner["sig"]["inputs"]]
                output = member.inner["sig"]["output"]
                parameters, clause = declared(syntax.generics(member.inner["generics"]))
                text = ", ".join(f"{'self' if name == 'self' else '_'}: {of}" for name, of in inputs)
                result = f" -> {syntax.type(output)}" if output else ""
                value = "std::iter::empty()" if "impl Iterator" in result else "loop {}"
                body.append(f"fn {member.name}{parameters}({text}){result}{clause} {{ {value} }}")
        parameters, clause = declared(merged(user, {"Self": syntax.bounds(item.inner["bounds"])}))
        self.lines.append(f"struct Own<T>(T); impl{parameters} {this} for Own<This>{clause} {{ {' '.join(body)} }}")

    def trait_impl(self, impl: Item) -> None:
        inner = impl.inner
        if inner["blanket_impl"] or inner["is_negative"] or inner["trait"]["path"].split("::")[-1] in IGNORED:
            return
        this = Syntax(self.api, impl.crate, elided="'this").type(inner["for"])
        syntax = Syntax(self.api, impl.crate, {"Self": this}, "'this")
        members = self.api.children(impl, inner["items"])
        types = [f"{it.name} = {syntax.type(it.inner['type'])}" for it in members if it.kind == "assoc_type"]
        trait = syntax.path(inner["trait"], *filter(is_named, types))
        bounds = merged({"'this": []} if "'this" in this + trait else {}, syntax.generics(inner["generics"]))
        if inner["is_synthetic"]:
            # Rustdoc leaves out the bounds that the type itself states.
            bounds = merged(bounds, {it: of for it, of in syntax.implied(inner["for"]).items() if it in bounds})
        if not is_named(" ".join([this, trait, *declared(bounds)])):
            return
        # What the compiler implements for one type shares a function.
        is_automatic = inner["is_synthetic"] or "automatically_derived" in impl.json["attrs"]
        key = (this, str(bounds) if bounds and not is_automatic else "")
        before, traits = self.impls.get(key, ({}, []))
        self.impls[key] = merged(before, bounds), sorted({*traits, trait})


def is_named(text: str) -> bool:
    return not re.search(rf"(?<!')\b{UNNAMED}\b", text)


def literal(item: Item, fields: dict[str, str]) -> str:
    """Returns what follows the name in a literal or pattern, with `a`, `b` and so on as values."""
    values = letters(len(fields))
    if isinstance(item.inner["kind"], str):
        return ""
    if "tuple" in item.inner["kind"]:
        return f"({', '.join(values)})"
    return f" {{ {', '.join(f'{name}: {value}' for name, value in zip(fields, values))} }}"


def parts(syntax: Syntax, function: Item) -> tuple[Bounds, list[str], str]:
    """Returns the bounds, inputs and output of a function, with `self` as an ordinary argument."""
    given, output = function.inner["sig"]["inputs"], function.inner["sig"]["output"]
    bounds, inputs = syntax.generics(function.inner["generics"]), [syntax.type(of) for _, of in given]
    if given and given[0][0] == "self" and output and re.search("[&']", "".join(inputs)[1:]):
        # An elided lifetime in the output is that of `self`.
        named = replace(syntax, elided="'me")
        if "'me" in named.type(output):
            return merged({"'me": []}, bounds), [named.type(given[0][1]), *inputs[1:]], named.type(output)
    return bounds, inputs, syntax.type(output) if output else ""


def signature(name: str, bounds: Bounds, inputs: list[str], output: str) -> str:
    parameters, clause = declared(bounds)
    arguments = ", ".join(f"{letter}: {of}" for letter, of in zip(letters(len(inputs)), inputs))
    return f"fn {name}{parameters}({arguments}){' -> ' * bool(output)}{output}{clause}"


def documented(commit: str) -> list[Path]:
    """Runs rustdoc on the published libraries of a commit, and returns its files."""
    sources = released_sources(commit)
    cargo = ["cargo", "metadata", "--no-deps", "--format-version=1"]
    packages = json.loads(subprocess.check_output(cargo, cwd=sources))["packages"]
    published = [package["name"] for package in packages if package["publish"] != []]
    # Without the last flag, rustdoc drops a public item that is re-exported from a hidden module.
    flags = "-Z unstable-options --output-format json --document-hidden-items"
    target = sources.parent / "api"
    environment = {**os.environ, "RUSTC_BOOTSTRAP": "1", "RUSTDOCFLAGS": flags, "CARGO_TARGET_DIR": str(target)}
    cargo = ["cargo", "doc", "--locked", "--no-deps", "--lib", *(f"--package={name}" for name in published)]
    subprocess.run(cargo, cwd=sources, env=environment, check=True)
    return list((target / "doc").glob("*.json"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", help="of the release")
    parser.add_argument("json", nargs="*", type=Path, help="rustdoc's file for each library; made if not given")
    flags = parser.parse_args()
    crates = {file.stem: json.loads(file.read_text()) for file in flags.json or documented(flags.commit)}
    if {crate["format_version"] for crate in crates.values()} != {FORMAT}:
        raise SystemExit(f"this script reads format {FORMAT} of rustdoc's JSON: adapt it, or use Rust 1.100")
    directory = ROOT / "tests/data/api"
    union = Union.parse((directory / "items.rs").read_text())
    program = Program(Api(crates, set(union.imports.values())))
    union.add(Union(program.api.imports, program.api.modules, program.lines))
    (directory / "items.rs").write_text(union.text())
    programs = subprocess.check_output(["git", "archive", flags.commit, *PROGRAMS], cwd=ROOT)
    (directory / f"{flags.commit}.tar.xz").write_bytes(lzma.compress(programs))


if __name__ == "__main__":
    main()
