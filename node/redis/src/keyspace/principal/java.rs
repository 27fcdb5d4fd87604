//! Extracts the user name from the output of Java's `ObjectOutputStream`, which Spring Session uses for its
//! attributes. The constants come from `java.io.ObjectStreamConstants`.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::rc::Rc;

use super::{ATTRIBUTES, NAME_KEY, SAML_INDEXES, SAML_NAME, USERNAME};

/// The header of every stream: `STREAM_MAGIC` followed by `STREAM_VERSION`.
pub(super) const MAGIC: &[u8] = &[0xac, 0xed, 0, 5];

const TC_NULL: u8 = 0x70;
const TC_REFERENCE: u8 = 0x71;
const TC_CLASSDESC: u8 = 0x72;
const TC_OBJECT: u8 = 0x73;
const TC_STRING: u8 = 0x74;
const TC_ARRAY: u8 = 0x75;
const TC_CLASS: u8 = 0x76;
const TC_BLOCKDATA: u8 = 0x77;
const TC_ENDBLOCKDATA: u8 = 0x78;
const TC_BLOCKDATALONG: u8 = 0x7a;
const TC_LONGSTRING: u8 = 0x7c;
const TC_PROXYCLASSDESC: u8 = 0x7d;
const TC_ENUM: u8 = 0x7e;
const BASE_WIRE_HANDLE: usize = 0x7e_0000;
const SC_WRITE_METHOD: u8 = 1;
const SC_EXTERNALIZABLE: u8 = 4;

/// The maximum depth of nested objects, and of a class hierarchy.
const DEPTH_MAX: usize = 64;
/// The maximum size of a stream that is parsed, in bytes. No configuration allows a larger session.
const STREAM_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Copy)]
enum Value {
    Handle(usize),
    Number(i64),
    Other,
}

/// The parsed item that a stream handle refers to.
enum Node<'a> {
    Text(&'a [u8]),
    Class(Rc<Class<'a>>),
    /// An object instance. `custom_values` contains the values that its `writeObject` method wrote after the
    /// fields. For a map, these are alternating keys and values.
    Object {
        fields: Vec<(&'a [u8], Value)>,
        written: Vec<Value>,
    },
    Other,
}

#[derive(Default)]
struct Class<'a> {
    name: &'a [u8],
    flags: u8,
    /// The type code and the name of each field.
    fields: Vec<(u8, &'a [u8])>,
    parent: Option<Rc<Self>>,
}

impl Class<'_> {
    /// Iterates over this class and then its superclasses.
    fn lineage(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |class| class.parent.as_deref())
    }
}

struct Stream<'a> {
    rest: &'a [u8],
    nodes: Vec<Node<'a>>,
}

/// Extracts the user name by following the field names in `path`. Returns an empty string if there is no
/// user, and `None` if the stream cannot be parsed.
pub(super) fn name_at(bytes: &[u8], path: &[String]) -> Option<String> {
    let rest = bytes.strip_prefix(MAGIC).filter(|rest| rest.len() <= STREAM_BYTES_MAX)?;
    let mut stream = Stream { rest, nodes: Vec::new() };
    let root = stream.value(DEPTH_MAX)?;
    let found = path.iter().try_fold(root, |object, name| stream.field(object, name));
    Some(found.and_then(|found| stream.name(found)).unwrap_or_default())
}

impl<'a> Stream<'a> {
    fn value(&mut self, depth: usize) -> Option<Value> {
        let depth = depth.checked_sub(1)?;
        let code = self.byte()?;
        let class = match code {
            TC_NULL => return Some(Value::Other),
            TC_REFERENCE => return self.number(4)?.checked_sub(BASE_WIRE_HANDLE).map(Value::Handle),
            TC_OBJECT | TC_ARRAY | TC_CLASS | TC_ENUM => self.class(depth)?,
            _ => None,
        };
        // Java assigns an object's handle after its class descriptor, but before its content.
        let handle = self.nodes.len();
        self.nodes.push(Node::Other);
        self.nodes[handle] = match code {
            TC_STRING => Node::Text(self.counted(2)?),
            TC_LONGSTRING => Node::Text(self.counted(8)?),
            TC_CLASSDESC | TC_PROXYCLASSDESC => Node::Class(Rc::new(self.description(code, depth)?)),
            TC_OBJECT => self.object(&*class?, depth)?,
            TC_ARRAY => {
                let kind = *class?.name.get(1)?;
                (0..self.number(4)?).try_for_each(|_| self.typed(kind, depth).map(drop))?;
                Node::Other
            }
            TC_ENUM => self.value(depth).map(|_| Node::Other)?,
            TC_CLASS => Node::Other,
            _ => return None,
        };
        Some(Value::Handle(handle))
    }

    /// Reads a class descriptor or a reference to one. Returns `Some(None)` for a null class, and `None` if
    /// the stream is malformed.
    fn class(&mut self, depth: usize) -> Option<Option<Rc<Class<'a>>>> {
        let value = self.value(depth)?;
        Some(if let Some(Node::Class(class)) = self.node(value) { Some(Rc::clone(class)) } else { None })
    }

    fn description(&mut self, code: u8, depth: usize) -> Option<Class<'a>> {
        let mut class = Class::default();
        if code == TC_PROXYCLASSDESC {
            (0..self.number(4)?).try_for_each(|_| self.counted(2).map(drop))?;
        } else {
            class.name = self.counted(2)?;
            let _serial_version = self.number(8)?;
            class.flags = self.byte()?;
            for _ in 0..self.number(2)? {
                let kind = self.byte()?;
                class.fields.push((kind, self.counted(2)?));
                if matches!(kind, b'L' | b'[') {
                    let _type_name = self.value(depth)?;
                }
            }
        }
        // Skip the class annotations.
        self.written(&mut Vec::new(), depth)?;
        class.parent = self.class(depth)?;
        (class.lineage().count() <= DEPTH_MAX).then_some(class)
    }

    fn object(&mut self, class: &Class<'a>, depth: usize) -> Option<Node<'a>> {
        let (mut fields, mut written) = (Vec::new(), Vec::new());
        if class.flags & SC_EXTERNALIZABLE != 0 {
            return self.written(&mut written, depth).map(|()| Node::Other);
        }
        // Java writes the fields of the topmost superclass first.
        for class in class.lineage().collect::<Vec<_>>().into_iter().rev() {
            for (kind, name) in &class.fields {
                fields.push((*name, self.typed(*kind, depth)?));
            }
            if class.flags & SC_WRITE_METHOD != 0 {
                self.written(&mut written, depth)?;
            }
        }
        Some(Node::Object { fields, written })
    }

    /// Reads up to the next `TC_ENDBLOCKDATA`. Appends objects to `values`, and skips raw block data.
    fn written(&mut self, values: &mut Vec<Value>, depth: usize) -> Option<()> {
        loop {
            match *self.rest.first()? {
                TC_ENDBLOCKDATA => return self.byte().map(drop),
                TC_BLOCKDATA => _ = self.byte().and(self.counted(1))?,
                TC_BLOCKDATALONG => _ = self.byte().and(self.counted(4))?,
                _ => values.push(self.value(depth)?),
            }
        }
    }

    fn typed(&mut self, kind: u8, depth: usize) -> Option<Value> {
        let bytes = match kind {
            b'L' | b'[' => return self.value(depth),
            b'I' => return Some(Value::Number((self.number(4)? as i32).into())),
            b'J' => {
                return Some(Value::Number(i64::from_be_bytes(self.rest.split_off(..8)?.try_into().ok()?)));
            }
            b'B' | b'Z' => 1,
            b'C' | b'S' => 2,
            b'F' => 4,
            b'D' => 8,
            _ => return None,
        };
        self.rest.split_off(..bytes).map(|_| Value::Other)
    }

    fn byte(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }

    /// Reads a big-endian unsigned integer that is `bytes` bytes long.
    fn number(&mut self, bytes: usize) -> Option<usize> {
        Some(self.rest.split_off(..bytes)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    fn counted(&mut self, length_bytes: usize) -> Option<&'a [u8]> {
        let length = self.number(length_bytes)?;
        self.rest.split_off(..length)
    }

    fn node(&self, value: Value) -> Option<&Node<'a>> {
        if let Value::Handle(handle) = value { self.nodes.get(handle) } else { None }
    }

    fn text(&self, value: Value) -> Option<&'a [u8]> {
        if let Node::Text(text) = self.node(value)? { Some(text) } else { None }
    }

    fn field(&self, object: Value, name: &str) -> Option<Value> {
        let Node::Object { fields, .. } = self.node(object)? else { return None };
        // Search from the end, so that a subclass's field hides a superclass's field of the same name.
        fields.iter().rfind(|(held, _)| *held == name.as_bytes()).map(|(_, value)| *value)
    }

    fn name(&self, user: Value) -> Option<String> {
        let of_saml = || self.field(user, SAML_INDEXES).and(self.field(user, SAML_NAME));
        let name =
            self.field(user, USERNAME).or_else(|| self.oauth_name(user)).or_else(of_saml).unwrap_or(user);
        // A boxed `Integer` or `Long` stores its number in the `value` field.
        match self.field(name, "value").unwrap_or(name) {
            Value::Number(number) => Some(number.to_string()),
            text => Some(cesu8::from_java_cesu8(self.text(text)?).ok()?.into_owned()),
        }
    }

    fn oauth_name(&self, user: Value) -> Option<Value> {
        let (key, map) = (self.text(self.field(user, NAME_KEY)?)?, self.field(user, ATTRIBUTES)?);
        // `Collections.unmodifiableMap` stores the wrapped map in the field `m`.
        let Node::Object { written, .. } = self.node(self.field(map, "m").unwrap_or(map))? else {
            return None;
        };
        written.chunks_exact(2).find(|pair| self.text(pair[0]) == Some(key)).map(|pair| pair[1])
    }
}
