//! The encoding of ACLs and filters in metadata records and forwarded requests. The codes are Kafka's.
//!
//! ```text
//! acl:    resource type u8, pattern type u8, name, principal, host, operation u8, permission u8
//! filter: the same fields, each but the pattern type as an option
//! ```

use chronik_types::codec::{DecodeError, Reader, Writer};

use super::{Acl, AclFilter, AclOperation, PatternFilter, PatternType, Permission, ResourceType};

impl Acl {
    pub(crate) fn write(&self, w: &mut Writer) {
        write_code(w, self.resource_type.code());
        write_code(w, self.pattern_type.code());
        for text in [&self.name, &self.principal, &self.host] {
            w.str(text);
        }
        write_code(w, self.operation.code());
        write_code(w, self.permission.code());
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            resource_type: read_code(r, ResourceType::from_code)?,
            pattern_type: read_code(r, PatternType::from_code)?,
            name: r.str()?,
            principal: r.str()?,
            host: r.str()?,
            operation: read_code(r, AclOperation::from_code)?,
            permission: read_code(r, Permission::from_code)?,
        })
    }
}

impl AclFilter {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.option(self.resource_type.map(ResourceType::code), write_code);
        write_code(w, self.pattern.code());
        for text in [&self.name, &self.principal, &self.host] {
            w.option(text.as_deref(), Writer::str);
        }
        w.option(self.operation.map(AclOperation::code), write_code);
        w.option(self.permission.map(Permission::code), write_code);
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            resource_type: r.option(|r| read_code(r, ResourceType::from_code))?,
            pattern: read_code(r, PatternFilter::from_code)?,
            name: r.option(Reader::str)?,
            principal: r.option(Reader::str)?,
            host: r.option(Reader::str)?,
            operation: r.option(|r| read_code(r, AclOperation::from_code))?,
            permission: r.option(|r| read_code(r, Permission::from_code))?,
        })
    }
}

fn write_code(w: &mut Writer, code: i8) {
    w.u8(code.to_be_bytes()[0]);
}

fn read_code<T>(r: &mut Reader<'_>, from_code: fn(i8) -> Option<T>) -> Result<T, DecodeError> {
    from_code(i8::from_be_bytes([r.u8()?])).ok_or(DecodeError::Invalid { what: "ACL code" })
}
