"""Finds the source file that documents a public item, such as `zk_tokio::Client::close`, without a
build. `.ci/guide` links to these files.

It follows a path as the compiler does: through modules, re-exports and type aliases, and then to
the type's body and `impl` blocks. It reads only the outline of the code, treats all features as
enabled, and approximates macros (see `expand`)."""

from __future__ import annotations

import functools
import re
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
# Stands for a doc comment in an outline.
DOC = "¶"
COMMENT_OR_LITERAL = re.compile(
    r"""//.*|/\*(?s:.*?)\*/|\b[bc]?r(#*)"(?s:.*?)"\1|"(?s:\\.|[^"\\])*"|'(?:\\.\w*|[^'\\])'"""
)
ATTRIBUTE = re.compile(r"#!?\[(?:[^\[\]]|\[[^\]]*\])*\]")
BOUNDARY = re.compile(r"\buse\s[^;]*;|[{};]")
GENERICS = re.compile(r"<[^<>]*>")
# These patterns match the head of an item. In a macro's template, a name may start with `$`.
DEFINITION = re.compile(r"\b(mod|struct|enum|trait|type|fn|static|const(?= \w+:)) (\$?\w+)")
IMPL = re.compile(r"\W*(?:unsafe )?impl (?:([\w:]+) for )?(\$?[\w:]+)")
MACRO_CALL = re.compile(r"[ ¶]*(?:(\w+)::)?(\w+)!(.*)")


class ItemError(Exception):
    """A path names no item, or items in several files."""


@dataclass(frozen=True)
class Foreign:
    """An item of the standard library or a dependency, whose source is not in the repository."""

    path: tuple[str, ...]

    def url(self) -> str:
        crate, *rest = self.path
        query = f"?search={'::'.join(rest[-2:])}" if rest else ""
        return foreign_crates()[crate] + query


@dataclass(frozen=True)
class Item:
    """A module, type, function, constant, variant or field. `kind` is its keyword, if any."""

    kind: str
    name: str
    file: Path
    # The module in which its paths are resolved. For a module, that is the module itself.
    scope: Module
    is_public: bool = True
    head: str = ""
    body: str = ""


@dataclass(frozen=True)
class Import:
    """One path of a `use` declaration. The name of a glob is `*`."""

    name: str
    path: str
    is_public: bool


@dataclass(frozen=True)
class Impl:
    type_path: str
    trait_path: str | None
    file: Path
    body: str


@dataclass(eq=False)
class Module:
    crate: str
    parent: Module | None
    # Contains the files of its submodules.
    folder: Path
    items: list[Item] = field(default_factory=list)
    imports: list[Import] = field(default_factory=list)
    impls: list[Impl] = field(default_factory=list)


# Reading the source.


@functools.cache
def outline(file: Path) -> str:
    """Returns the code of a file on one line, without comments, literals and attributes."""
    text = COMMENT_OR_LITERAL.sub(
        lambda found: DOC if found[0].startswith("///") else " ", file.read_text()
    )
    return " ".join(ATTRIBUTE.sub(" ", text).split())


def statements(code: str) -> Iterator[tuple[str, str]]:
    """Yields the head of each statement, and what is between its braces."""
    depth = start = opened = 0
    for boundary in BOUNDARY.finditer(code):
        if boundary[0] == "{":
            if depth == 0:
                opened = boundary.start()
            depth += 1
        elif boundary[0] == "}":
            depth -= 1
            if depth == 0:
                yield code[start:opened], code[opened + 1 : boundary.start()]
                start = boundary.end()
        elif depth == 0:
            yield code[start : boundary.end() - 1], ""
            start = boundary.end()


def without_generics(head: str) -> str:
    head = head.replace("->", "")
    while GENERICS.search(head):
        head = GENERICS.sub("", head)
    return head


def imports(tree: str, is_public: bool) -> Iterator[Import]:
    """Yields the paths of a `use` declaration, such as `a::{self, b as c}`."""
    prefixes = [""]
    for token in re.findall(r"[\w:*]+(?: as \w+)?\{?|\}", tree):
        if token == "}":
            prefixes.pop()
        elif token.endswith("{"):
            prefixes.append(prefixes[-1] + token[:-1])
        else:
            path, _, alias = (prefixes[-1] + token).partition(" as ")
            path = path.removesuffix("::self")
            yield Import(alias or path.split("::")[-1], path, is_public)


def read(module: Module, code: str, file: Path) -> None:
    """Adds the items, imports and `impl` blocks of `code` to a module."""
    for head, body in statements(code):
        head = without_generics(head)
        is_public = bool(re.search(r"\bpub ", head))
        if call := MACRO_CALL.match(head):
            expand(module, call[1], call[2], call[3] + body, file)
        elif block := IMPL.match(head):
            module.impls.append(Impl(block[2], block[1], file, body))
        elif definition := DEFINITION.search(head):
            kind, name = definition.groups()
            if name == "_":
                read(module, body, file)
            elif kind == "mod":
                module.items.append(submodule(module, name, body, file, is_public))
            else:
                module.items.append(Item(kind, name, file, module, is_public, head, body))
        elif use := re.search(r"\buse (.*)", head):
            module.imports += imports(use[1], is_public)


def submodule(parent: Module, name: str, body: str, file: Path, is_public: bool) -> Item:
    module = Module(parent.crate, parent, parent.folder / name)
    for own_file in (parent.folder / f"{name}.rs", module.folder / "mod.rs"):
        if not body and own_file.exists():
            file = own_file
            body = outline(own_file)
    read(module, body, file)
    return Item("mod", name, file, module, is_public)


def expand(module: Module, prefix: str | None, macro: str, arguments: str, file: Path) -> None:
    """Adds what a macro call defines, without matching the macro's patterns.

    The arguments may declare types, with `struct` or `enum` or as documented names. The items of
    the template are read as they stand. Where one has a variable as its name, as in `impl $queue`,
    its members belong to each type that the arguments declare, or else to each that they name."""
    crate = prefix if prefix and source_folder(prefix).exists() else module.crate
    if macro not in templates(crate):
        return
    template, template_file = templates(crate)[macro]
    declared = Module(module.crate, module.parent, module.folder)
    read(declared, arguments, file)
    if not declared.items and re.search(r"\bpub struct \$", template):
        names = re.findall(rf"{DOC} (\w+)", arguments)
        declared.items = [Item("struct", name, file, module) for name in names]
    types = [item.name for item in declared.items] or re.findall(r"\b[A-Z]\w+", arguments)

    made = Module(module.crate, module.parent, module.folder)
    read(made, template.replace("$crate", crate), template_file)
    module.imports += made.imports
    shared_body = ", ".join(item.body for item in made.items if item.name.startswith("$"))
    for item in declared.items:
        module.items.append(replace(item, scope=module, body=f"{item.body}, {shared_body}"))
    for item in made.items:
        if item.kind == "mod":
            item.scope.parent = module
            module.items.append(item)
        else:
            # The arguments may list the variants or fields.
            module.items.append(replace(item, scope=module, body=f"{item.body}, {arguments}"))
    for block in made.impls:
        names = types if block.type_path.startswith("$") else [block.type_path]
        module.impls += [replace(block, type_path=name) for name in names]


def source_folder(crate: str) -> Path:
    return ROOT / crate.replace("_", "-") / "src"


@functools.cache
def templates(crate: str) -> dict[str, tuple[str, Path]]:
    """Returns the template of the first rule of each macro, and its file."""
    found = {}
    for file in sorted(source_folder(crate).rglob("*.rs")):
        for macro in re.finditer(r"macro_rules! (\w+) \{.*?\) => (?=\{)", outline(file)):
            _, template = next(statements(outline(file)[macro.end() :]))
            found[macro[1]] = (template, file)
    return found


@functools.cache
def crate_root(crate: str) -> Item:
    file = source_folder(crate) / "lib.rs"
    module = Module(crate, None, file.parent)
    read(module, outline(file), file)
    return Item("mod", crate, file, module)


@functools.cache
def foreign_crates() -> dict[str, str]:
    """Returns the address of the docs of each crate outside the workspace."""
    addresses = {name: f"https://doc.rust-lang.org/{name}/" for name in ("std", "core", "alloc")}
    lock_file = (ROOT / "Cargo.lock").read_text()
    for package in re.findall(r'^name = "(.*)"\n.*\nsource = ', lock_file, re.MULTILINE):
        crate = package.replace("-", "_")
        addresses[crate] = f"https://docs.rs/{package}/latest/{crate}/"
    return addresses


# Following a path.

# The lookups that are in progress. One can lead to itself, as in `use drive::drive`.
Pending = frozenset[tuple[Module, str]]


def resolve(
    scope: Module, path: str, only_public: bool, pending: Pending = frozenset()
) -> list[Item | Foreign]:
    """Returns the items that `path` names in `scope`. `only_public` applies to its last name."""
    first, *rest = path.split("::")
    found = start_of_path(scope, first, only_public and not rest, pending)
    for number, name in enumerate(rest, 1):
        is_last = number == len(rest)
        found = [
            child
            for parent in found
            for child in children(parent, name, only_public and is_last, pending)
        ]
    return found


def start_of_path(
    scope: Module, name: str, only_public: bool, pending: Pending
) -> list[Item | Foreign]:
    if name == "crate":
        return [crate_root(scope.crate)]
    if local := lookup(scope, name, only_public, pending):
        return local
    if name in foreign_crates():
        return [Foreign((name,))]
    return [crate_root(name)] if (source_folder(name) / "lib.rs").exists() else []


def children(
    parent: Item | Foreign, name: str, only_public: bool, pending: Pending
) -> list[Item | Foreign]:
    if isinstance(parent, Foreign):
        return [Foreign((*parent.path, name))]
    if parent.kind == "mod":
        return lookup(parent.scope, name, only_public, pending)
    if parent.kind == "type" and (aliased := re.search(r"= ([\w:]+)", parent.head)):
        types = resolve(parent.scope, aliased[1], False, pending)
        return [child for item in types for child in children(item, name, only_public, pending)]
    return [*members(parent, name)] if parent.kind in ("struct", "enum", "trait") else []


def lookup(module: Module, name: str, only_public: bool, pending: Pending) -> list[Item | Foreign]:
    """Returns what a module defines or imports under `name`."""
    if name in ("self", "super"):
        target = module if name == "self" else module.parent
        return [Item("mod", name, target.folder, target)] if target else []
    found: list[Item | Foreign] = [
        item for item in module.items if item.name == name and (item.is_public or not only_public)
    ]
    if (module, name) in pending:
        return found
    pending |= {(module, name)}
    uses = [use for use in module.imports if use.is_public or not only_public]
    for use in uses:
        if use.name == name:
            found += resolve(module, use.path, use.is_public, pending)
    if found:
        return found
    for use in uses:
        if use.name == "*":
            imported = resolve(module, use.path.removesuffix("*") + name, use.is_public, pending)
            # A foreign module would seem to contain every name.
            found += [item for item in imported if isinstance(item, Item)]
    return found


def impls_of(owner: Item, module: Module) -> Iterator[tuple[Module, Impl]]:
    """Yields the `impl` blocks of a type in a module and its submodules."""
    for block in module.impls:
        has_same_name = block.type_path.split("::")[-1] == owner.name
        if has_same_name and owner in resolve(module, block.type_path, False):
            yield module, block
    for item in module.items:
        if item.kind == "mod":
            yield from impls_of(owner, item.scope)


def associated(body: str, name: str) -> list[str]:
    """Returns the heads of the functions, constants and types of this name in a block."""
    heads = [head for head, _ in statements(body)]
    return [head for head in heads if (found := DEFINITION.search(head)) and found[2] == name]


def members(owner: Item, name: str) -> list[Item]:
    """Returns a type's own methods of this name; or else its variant or field; or else the methods
    of its traits."""
    if owner.kind == "trait":
        is_in_body = bool(associated(owner.body, name))
    else:
        is_in_body = bool(re.search(rf"(?:^|[,;{DOC}])[ )*]*(?:\w+ )?{name}\b", owner.body))
    in_body = [owner.file] if is_in_body else []
    own: list[Path] = []
    of_traits: list[Path] = []
    for module, block in impls_of(owner, crate_root(owner.scope.crate).scope):
        heads = associated(block.body, name)
        if block.trait_path is None:
            own += [block.file for head in heads if re.search(r"\bpub ", head)]
        elif any(DOC in head for head in heads):
            of_traits.append(block.file)
        else:
            # The trait documents the method, unless it is foreign.
            methods = resolve(module, f"{block.trait_path}::{name}", False)
            documented = [method.file for method in methods if isinstance(method, Item)]
            of_traits += documented or [block.file for _ in heads]
    return [Item("", name, file, owner.scope) for file in own or in_body or of_traits]


def home(item: Item | Foreign) -> Path | str:
    """Returns the file or address that documents an item. A module that re-exports all of another
    one with the same name stands for that module, as `recipes` does in each adapter."""
    if isinstance(item, Foreign):
        return item.url()
    for use in item.scope.imports if item.kind == "mod" else []:
        if use.is_public and use.path.endswith(f"::{item.name}::*"):
            return home(resolve(item.scope, use.path.removesuffix("::*"), False)[0])
    return item.file


def locate(path: str) -> Path | str:
    """Returns the file that documents an item, or the address of a foreign item's docs. `path`
    starts with a crate's name. Raises `ItemError` unless there is exactly one such place."""
    outside = Module("", None, ROOT)
    places = {home(item) for item in resolve(outside, path, True)}
    if not places:
        raise ItemError(f"there is no public item {path}")
    if len(places) > 1:
        names = " and ".join(sorted(str(place).removeprefix(f"{ROOT}/") for place in places))
        raise ItemError(f"{path} is ambiguous: it is in {names}. Link to its type or module")
    return places.pop()
