//! Extracts the user name from the output of Java's `ObjectOutputStream`, which Spring Session uses for its
//! attributes. The constants come from `java.io.ObjectStreamConstants`, where type codes have the prefix
//! `TC_`, and class flags have the prefix `SC_`.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::rc::Rc;

use super::{
    OAUTH_ATTRIBUTES_FIELD, OAUTH_USERNAME_ATTRIBUTE_KEY_FIELD, SAML_NAME_FIELD, SAML_SESSION_INDEXES_FIELD,
    USERNAME_FIELD,
};

/// The header of every Java serialization stream: `STREAM_MAGIC` followed by `STREAM_VERSION`.
pub(super) const STREAM_HEADER: &[u8] = &[0xac, 0xed, 0, 5];

const TYPE_CODE_NULL: u8 = 0x70;
const TYPE_CODE_REFERENCE: u8 = 0x71;
const TYPE_CODE_CLASS_DESCRIPTOR: u8 = 0x72;
const TYPE_CODE_OBJECT: u8 = 0x73;
const TYPE_CODE_STRING: u8 = 0x74;
const TYPE_CODE_ARRAY: u8 = 0x75;
const TYPE_CODE_CLASS: u8 = 0x76;
const TYPE_CODE_BLOCK_DATA: u8 = 0x77;
const TYPE_CODE_END_BLOCK_DATA: u8 = 0x78;
const TYPE_CODE_BLOCK_DATA_LONG: u8 = 0x7a;
const TYPE_CODE_LONG_STRING: u8 = 0x7c;
const TYPE_CODE_PROXY_CLASS_DESCRIPTOR: u8 = 0x7d;
const TYPE_CODE_ENUM: u8 = 0x7e;
const FIRST_OBJECT_HANDLE: usize = 0x7e_0000;
const CLASS_FLAG_HAS_WRITE_METHOD: u8 = 1;
const CLASS_FLAG_EXTERNALIZABLE: u8 = 4;

/// The maximum depth of nested objects, and of a class hierarchy.
const NESTING_DEPTH_MAX: usize = 64;
/// The maximum size of a serialized Java value that the parser accepts, in bytes. This is the highest session
/// size limit that can be configured.
const STREAM_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Copy)]
enum JavaValue {
    ObjectHandle(usize),
    Number(i64),
    NullOrOtherPrimitive,
}

/// An object that was parsed from a Java serialization stream. Later parts of the stream can refer to it by
/// its handle, which is a sequential number.
enum ParsedJavaObject<'a> {
    Text(&'a [u8]),
    Class(Rc<ClassDescriptor<'a>>),
    /// An instance of a Java class. `custom_serialized_values` contains the values that the class's
    /// `writeObject` method wrote after the fields. For a map, these are alternating keys and values.
    ClassInstance {
        fields: Vec<(&'a [u8], JavaValue)>,
        custom_serialized_values: Vec<JavaValue>,
    },
    Unparsed,
}

#[derive(Default)]
struct ClassDescriptor<'a> {
    name: &'a [u8],
    flags: u8,
    /// The Java type code (such as `I` for `int`) and the name of each field of the class.
    fields: Vec<(u8, &'a [u8])>,
    superclass: Option<Rc<Self>>,
}

impl ClassDescriptor<'_> {
    /// Iterates over this class and then its superclasses.
    fn self_and_superclasses(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |class| class.superclass.as_deref())
    }
}

struct JavaStreamParser<'a> {
    remaining_input: &'a [u8],
    objects_by_handle: Vec<ParsedJavaObject<'a>>,
}

/// Extracts the user name from a serialized Java object, by following the field names in `path`. Returns an
/// empty string if there is no user, and `None` if the object cannot be parsed.
pub(super) fn extract_principal(bytes: &[u8], path: &[String]) -> Option<String> {
    let remaining_input = bytes
        .strip_prefix(STREAM_HEADER)
        .filter(|remaining_input| remaining_input.len() <= STREAM_BYTES_MAX)?;
    let mut stream = JavaStreamParser { remaining_input, objects_by_handle: Vec::new() };
    let root = stream.read_value(NESTING_DEPTH_MAX)?;
    let user = path.iter().try_fold(root, |object, name| stream.find_field(object, name));
    Some(user.and_then(|user| stream.find_user_name(user)).unwrap_or_default())
}

impl<'a> JavaStreamParser<'a> {
    fn read_value(&mut self, depth_left: usize) -> Option<JavaValue> {
        let depth_left = depth_left.checked_sub(1)?;
        let code = self.read_byte()?;
        let class = match code {
            TYPE_CODE_NULL => return Some(JavaValue::NullOrOtherPrimitive),
            TYPE_CODE_REFERENCE => {
                return self.read_uint(4)?.checked_sub(FIRST_OBJECT_HANDLE).map(JavaValue::ObjectHandle);
            }
            TYPE_CODE_OBJECT | TYPE_CODE_ARRAY | TYPE_CODE_CLASS | TYPE_CODE_ENUM => {
                self.read_class_or_reference(depth_left)?
            }
            _ => None,
        };
        // Java assigns an object's handle after its class descriptor, but before its content.
        let handle = self.objects_by_handle.len();
        self.objects_by_handle.push(ParsedJavaObject::Unparsed);
        self.objects_by_handle[handle] = match code {
            TYPE_CODE_STRING => ParsedJavaObject::Text(self.read_length_prefixed(2)?),
            TYPE_CODE_LONG_STRING => ParsedJavaObject::Text(self.read_length_prefixed(8)?),
            TYPE_CODE_CLASS_DESCRIPTOR | TYPE_CODE_PROXY_CLASS_DESCRIPTOR => {
                ParsedJavaObject::Class(Rc::new(self.read_class_descriptor(code, depth_left)?))
            }
            TYPE_CODE_OBJECT => self.read_instance(&*class?, depth_left)?,
            TYPE_CODE_ARRAY => {
                let kind = *class?.name.get(1)?;
                (0..self.read_uint(4)?)
                    .try_for_each(|_| self.read_typed_value(kind, depth_left).map(drop))?;
                ParsedJavaObject::Unparsed
            }
            TYPE_CODE_ENUM => self.read_value(depth_left).map(|_| ParsedJavaObject::Unparsed)?,
            TYPE_CODE_CLASS => ParsedJavaObject::Unparsed,
            _ => return None,
        };
        Some(JavaValue::ObjectHandle(handle))
    }

    /// Reads a class descriptor or a reference to one. Returns `Some(None)` for a null class, and `None` if
    /// the stream is malformed.
    fn read_class_or_reference(&mut self, depth_left: usize) -> Option<Option<Rc<ClassDescriptor<'a>>>> {
        let value = self.read_value(depth_left)?;
        Some(if let Some(ParsedJavaObject::Class(class)) = self.resolve_handle(value) {
            Some(Rc::clone(class))
        } else {
            None
        })
    }

    fn read_class_descriptor(&mut self, code: u8, depth_left: usize) -> Option<ClassDescriptor<'a>> {
        let mut class = ClassDescriptor::default();
        if code == TYPE_CODE_PROXY_CLASS_DESCRIPTOR {
            (0..self.read_uint(4)?).try_for_each(|_| self.read_length_prefixed(2).map(drop))?;
        } else {
            class.name = self.read_length_prefixed(2)?;
            let _serial_version = self.read_uint(8)?;
            class.flags = self.read_byte()?;
            for _ in 0..self.read_uint(2)? {
                let kind = self.read_byte()?;
                class.fields.push((kind, self.read_length_prefixed(2)?));
                if matches!(kind, b'L' | b'[') {
                    let _type_name = self.read_value(depth_left)?;
                }
            }
        }
        // Skip the class annotations.
        self.read_custom_serialized_values(&mut Vec::new(), depth_left)?;
        class.superclass = self.read_class_or_reference(depth_left)?;
        (class.self_and_superclasses().count() <= NESTING_DEPTH_MAX).then_some(class)
    }

    fn read_instance(
        &mut self,
        class: &ClassDescriptor<'a>,
        depth_left: usize,
    ) -> Option<ParsedJavaObject<'a>> {
        let mut fields = Vec::new();
        let mut custom_serialized_values = Vec::new();
        if class.flags & CLASS_FLAG_EXTERNALIZABLE != 0 {
            return self
                .read_custom_serialized_values(&mut custom_serialized_values, depth_left)
                .map(|()| ParsedJavaObject::Unparsed);
        }
        // Java writes the fields of the topmost superclass first.
        for class in class.self_and_superclasses().collect::<Vec<_>>().into_iter().rev() {
            for (kind, name) in &class.fields {
                fields.push((*name, self.read_typed_value(*kind, depth_left)?));
            }
            if class.flags & CLASS_FLAG_HAS_WRITE_METHOD != 0 {
                self.read_custom_serialized_values(&mut custom_serialized_values, depth_left)?;
            }
        }
        Some(ParsedJavaObject::ClassInstance { fields, custom_serialized_values })
    }

    /// Reads the extra data that a Java class's `writeObject` method wrote, up to and including
    /// `TYPE_CODE_END_BLOCK_DATA`. Appends the objects in that data to `values`, and skips its raw bytes.
    fn read_custom_serialized_values(
        &mut self,
        values: &mut Vec<JavaValue>,
        depth_left: usize,
    ) -> Option<()> {
        loop {
            match *self.remaining_input.first()? {
                TYPE_CODE_END_BLOCK_DATA => return self.read_byte().map(drop),
                TYPE_CODE_BLOCK_DATA => _ = self.read_byte().and(self.read_length_prefixed(1))?,
                TYPE_CODE_BLOCK_DATA_LONG => _ = self.read_byte().and(self.read_length_prefixed(4))?,
                _ => values.push(self.read_value(depth_left)?),
            }
        }
    }

    fn read_typed_value(&mut self, type_code: u8, depth_left: usize) -> Option<JavaValue> {
        let bytes = match type_code {
            b'L' | b'[' => return self.read_value(depth_left),
            b'I' => return Some(JavaValue::Number((self.read_uint(4)? as i32).into())),
            b'J' => {
                return Some(JavaValue::Number(i64::from_be_bytes(
                    self.remaining_input.split_off(..8)?.try_into().ok()?,
                )));
            }
            b'B' | b'Z' => 1,
            b'C' | b'S' => 2,
            b'F' => 4,
            b'D' => 8,
            _ => return None,
        };
        self.remaining_input.split_off(..bytes).map(|_| JavaValue::NullOrOtherPrimitive)
    }

    fn read_byte(&mut self) -> Option<u8> {
        self.remaining_input.split_off_first().copied()
    }

    /// Reads a big-endian unsigned integer that is `bytes` bytes long.
    fn read_uint(&mut self, bytes: usize) -> Option<usize> {
        Some(
            self.remaining_input
                .split_off(..bytes)?
                .iter()
                .fold(0, |number, byte| number << 8 | usize::from(*byte)),
        )
    }

    fn read_length_prefixed(&mut self, length_bytes: usize) -> Option<&'a [u8]> {
        let length = self.read_uint(length_bytes)?;
        self.remaining_input.split_off(..length)
    }

    fn resolve_handle(&self, value: JavaValue) -> Option<&ParsedJavaObject<'a>> {
        if let JavaValue::ObjectHandle(handle) = value { self.objects_by_handle.get(handle) } else { None }
    }

    fn resolve_string_handle(&self, value: JavaValue) -> Option<&'a [u8]> {
        if let ParsedJavaObject::Text(text) = self.resolve_handle(value)? { Some(text) } else { None }
    }

    fn find_field(&self, object: JavaValue, name: &str) -> Option<JavaValue> {
        let ParsedJavaObject::ClassInstance { fields, .. } = self.resolve_handle(object)? else {
            return None;
        };
        // Search from the end, so that a subclass's field hides a superclass's field of the same name.
        fields.iter().rfind(|(field_name, _)| *field_name == name.as_bytes()).map(|(_, value)| *value)
    }

    fn find_user_name(&self, user: JavaValue) -> Option<String> {
        let saml_name =
            || self.find_field(user, SAML_SESSION_INDEXES_FIELD).and(self.find_field(user, SAML_NAME_FIELD));
        let name = self
            .find_field(user, USERNAME_FIELD)
            .or_else(|| self.find_oauth_user_name(user))
            .or_else(saml_name)
            .unwrap_or(user);
        // A boxed `Integer` or `Long` stores its number in the `value` field.
        match self.find_field(name, "value").unwrap_or(name) {
            JavaValue::Number(number) => Some(number.to_string()),
            text => Some(cesu8::from_java_cesu8(self.resolve_string_handle(text)?).ok()?.into_owned()),
        }
    }

    fn find_oauth_user_name(&self, user: JavaValue) -> Option<JavaValue> {
        let key = self.resolve_string_handle(self.find_field(user, OAUTH_USERNAME_ATTRIBUTE_KEY_FIELD)?)?;
        let map = self.find_field(user, OAUTH_ATTRIBUTES_FIELD)?;
        // `Collections.unmodifiableMap` stores the wrapped map in the field `m`.
        let ParsedJavaObject::ClassInstance { custom_serialized_values, .. } =
            self.resolve_handle(self.find_field(map, "m").unwrap_or(map))?
        else {
            return None;
        };
        custom_serialized_values
            .chunks_exact(2)
            .find(|pair| self.resolve_string_handle(pair[0]) == Some(key))
            .map(|pair| pair[1])
    }
}
