//! Random types, values, stored texts and edits.
//!
//! A type is a list of [`Layer`]s, one for each depth. [`Any`] decodes as the current type says,
//! with serde's derived code. Each value remembers its stored text and its unknown field.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::Ipv6Addr,
};

use serde::{Deserialize, Deserializer, Serialize};
use zk_testing::Rng;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Layer {
    Struct,
    Flattened,
    InternallyTagged,
    ExternallyTagged,
    List,
    SortedSet,
    Map,
}

thread_local! {
    static LAYERS: RefCell<Vec<Layer>> = const { RefCell::new(Vec::new()) };
    static DEPTH: Cell<usize> = const { Cell::new(0) };
}

/// Below the last layer are numbers.
fn layer_at(depth: usize) -> Option<Layer> {
    LAYERS.with_borrow(|layers| layers.get(depth).copied())
}

#[derive(Clone, Serialize)]
#[serde(transparent)]
pub(super) struct Any {
    pub(super) shape: Box<Shape>,
    /// The stored text, as long as the value is unchanged.
    #[serde(skip)]
    pub(super) text: Option<String>,
    /// The value of the stored field `token`, which no type knows.
    #[serde(skip)]
    pub(super) token: Option<u32>,
}

#[derive(Clone, Serialize)]
#[serde(untagged)]
pub(super) enum Shape {
    Number(u32),
    Struct(Body),
    Flattened(Flattened),
    InternallyTagged(InternallyTagged),
    ExternallyTagged(ExternallyTagged),
    List(Vec<Any>),
    Map(BTreeMap<Ipv6Addr, Any>),
}

#[derive(Clone, Deserialize, Serialize)]
pub(super) struct Body {
    #[serde(alias = "old_id")]
    id: u32,
    #[serde(default)]
    level: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<u32>,
    pub(super) left: Any,
    pub(super) right: Any,
}

/// Serde turns an error in the body into `None`.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct Flattened {
    #[serde(flatten)]
    body: Option<Body>,
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(tag = "kind")]
pub(super) enum InternallyTagged {
    Variant(Body),
}

#[derive(Clone, Deserialize, Serialize)]
pub(super) enum ExternallyTagged {
    Variant(Body),
}

impl Any {
    pub(super) fn new(shape: Shape) -> Self {
        Self { shape: Box::new(shape), text: None, token: None }
    }

    pub(super) fn to_json(&self) -> String {
        serde_json::to_string(self).unwrap()
    }
}

impl Shape {
    pub(super) fn body(&mut self) -> Option<&mut Body> {
        match self {
            Self::Struct(body)
            | Self::InternallyTagged(InternallyTagged::Variant(body))
            | Self::ExternallyTagged(ExternallyTagged::Variant(body)) => Some(body),
            Self::Flattened(flattened) => flattened.body.as_mut(),
            Self::Number(_) | Self::List(_) | Self::Map(_) => None,
        }
    }
}

impl<'de> Deserialize<'de> for Any {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let depth = DEPTH.replace(DEPTH.get() + 1);
        let shape = match layer_at(depth) {
            None => Deserialize::deserialize(input).map(Shape::Number),
            Some(Layer::Struct) => Deserialize::deserialize(input).map(Shape::Struct),
            Some(Layer::Flattened) => Deserialize::deserialize(input).map(Shape::Flattened),
            Some(Layer::InternallyTagged) => Deserialize::deserialize(input).map(Shape::InternallyTagged),
            Some(Layer::ExternallyTagged) => Deserialize::deserialize(input).map(Shape::ExternallyTagged),
            Some(Layer::Map) => Deserialize::deserialize(input).map(Shape::Map),
            Some(layer @ (Layer::List | Layer::SortedSet)) => Vec::deserialize(input).map(|mut list| {
                sort_if_set(layer, &mut list);
                Shape::List(list)
            }),
        };
        DEPTH.set(depth);
        shape.map(Self::new)
    }
}

fn sort_if_set(layer: Layer, list: &mut [Any]) {
    if layer == Layer::SortedSet {
        list.sort_by_cached_key(Any::to_json);
    }
}

pub(super) struct Generator {
    pub(super) rng: Rng,
    pub(super) layers: Vec<Layer>,
    has_tokens: bool,
    last_number: u32,
}

impl Generator {
    /// Chooses a type whose first layers are `outer`, and makes it the current one of this thread.
    pub(super) fn new(seed: u64, outer: &[Layer]) -> Self {
        use Layer::*;
        let mut rng = Rng::new(seed);
        let mut layers = outer.to_vec();
        for _ in 0..rng.between(1, 3) {
            layers.push(rng.choose(&[Struct, Flattened, InternallyTagged, ExternallyTagged, List, SortedSet, Map]));
        }
        LAYERS.set(layers.clone());
        Self { has_tokens: !rng.once_in(4), rng, layers, last_number: 0 }
    }

    fn unique_number(&mut self) -> u32 {
        self.last_number += 1;
        self.last_number
    }

    /// Returns a value with the text that another program has stored for it.
    pub(super) fn stored(&mut self, depth: usize) -> Any {
        let Some(layer) = layer_at(depth) else {
            let number = self.unique_number();
            return Any { text: Some(number.to_string()), ..Any::new(Shape::Number(number)) };
        };
        let length = self.rng.below(4);
        let mut parts = Vec::new();
        let mut token = None;
        let shape = match layer {
            Layer::List | Layer::SortedSet => {
                let mut list = Vec::from_iter((0..length).map(|_| self.stored(depth + 1)));
                parts.extend(list.iter().map(|element| element.text.clone().unwrap()));
                sort_if_set(layer, &mut list);
                Shape::List(list)
            }
            Layer::Map => Shape::Map((0..length).map(|_| self.stored_entry(depth, &mut parts)).collect()),
            Layer::Struct | Layer::Flattened | Layer::InternallyTagged | Layer::ExternallyTagged => {
                token = (self.has_tokens && self.rng.once_in(2)).then(|| self.unique_number());
                parts.extend(token.map(|token| format!(r#""token": {token}"#)));
                let body = self.stored_body(depth, &mut parts);
                let turn = self.rng.below(parts.len());
                parts.rotate_left(turn);
                match layer {
                    Layer::Flattened => Shape::Flattened(Flattened { body: Some(body) }),
                    Layer::InternallyTagged => Shape::InternallyTagged(InternallyTagged::Variant(body)),
                    Layer::ExternallyTagged => Shape::ExternallyTagged(ExternallyTagged::Variant(body)),
                    _ => Shape::Struct(body),
                }
            }
        };
        let parts = parts.join(self.rng.choose(&[",", ", ", ",\n  "]));
        let text = match layer {
            Layer::List | Layer::SortedSet => format!("[{parts}]"),
            Layer::InternallyTagged => format!(r#"{{"kind":"Variant",{parts}}}"#),
            Layer::ExternallyTagged => format!(r#"{{"Variant":{{{parts}}}}}"#),
            Layer::Struct | Layer::Flattened | Layer::Map => format!("{{ {parts} }}"),
        };
        Any { shape: Box::new(shape), text: Some(text), token }
    }

    fn stored_entry(&mut self, depth: usize, parts: &mut Vec<String>) -> (Ipv6Addr, Any) {
        // Each third key is spelled as Java prints it.
        let number = self.unique_number();
        let key = Ipv6Addr::from_bits(number.into());
        let name = if is_respelled(key) { format!("0:0:0:0:0:0:0:{number:x}") } else { key.to_string() };
        let value = self.stored(depth + 1);
        parts.push(format!(r#""{name}":{}"#, value.text.as_ref().unwrap()));
        (key, value)
    }

    fn stored_body(&mut self, depth: usize, parts: &mut Vec<String>) -> Body {
        let id = self.unique_number();
        parts.push(format!(r#""{}":{id}"#, self.rng.choose(&["id", "id", "old_id"])));
        let level = self.rng.choose(&[None, Some(0), Some(1)]);
        parts.extend(level.map(|level| format!(r#""level":{level}"#)));
        let note = self.rng.choose(&[None, Some("null"), Some("7")]);
        parts.extend(note.map(|note| format!(r#""note":{note}"#)));
        let (left, right) = (self.stored(depth + 1), self.stored(depth + 1));
        parts.push(format!(r#""left":{}"#, left.text.as_ref().unwrap()));
        parts.push(format!(r#""right" : {}"#, right.text.as_ref().unwrap()));
        Body { id, level: level.unwrap_or(0), note: note.and_then(|note| note.parse().ok()), left, right }
    }

    /// Returns a value that the program has made.
    fn fresh(&mut self, depth: usize) -> Any {
        let text = self.stored(depth).text.unwrap();
        DEPTH.set(depth);
        let value = serde_json::from_str(&text).unwrap();
        DEPTH.set(0);
        value
    }

    /// Changes one place. Returns whether keys and positions certainly identify everything else.
    pub(super) fn edit(&mut self, value: &mut Any, depth: usize) -> bool {
        value.text = None;
        let choice = self.rng.below(6);
        if let Some(body) = value.shape.body() {
            match choice {
                0 => body.id = self.unique_number(),
                1 => body.level += 1,
                2 => body.note = body.note.xor(Some(8)),
                3 | 4 => return self.edit(&mut body.left, depth + 1),
                _ => return self.edit(&mut body.right, depth + 1),
            }
            return true;
        }
        match &mut *value.shape {
            Shape::List(list) => {
                let layer = self.layers[depth];
                let is_certain = self.edit_list(list, choice, depth + 1);
                sort_if_set(layer, list);
                is_certain && layer == Layer::List
            }
            Shape::Map(map) if map.is_empty() || choice == 0 => {
                map.insert(Ipv6Addr::from_bits(self.unique_number().into()), self.fresh(depth + 1));
                true
            }
            Shape::Map(map) => {
                let key = self.rng.choose(&Vec::from_iter(map.keys().copied()));
                let is_certain = match choice {
                    1 => map.remove(&key).is_some(),
                    _ => self.edit(map.get_mut(&key).unwrap(), depth + 1),
                };
                is_certain && !is_respelled(key)
            }
            number => {
                *number = Shape::Number(self.unique_number());
                true
            }
        }
    }

    fn edit_list(&mut self, list: &mut Vec<Any>, choice: usize, depth: usize) -> bool {
        if list.is_empty() || choice == 0 {
            list.insert(self.rng.below(list.len() + 1), self.fresh(depth));
            return true;
        }
        let index = self.rng.below(list.len());
        match choice {
            1 => _ = list.remove(index),
            2 => list.reverse(),
            3 => list[index] = self.fresh(depth),
            _ => _ = self.edit(&mut list[index], depth),
        }
        choice < 3
    }
}

fn is_respelled(key: Ipv6Addr) -> bool {
    key.to_bits().is_multiple_of(3)
}
