//! The beginnings of some private structures of SQLite.
//!
//! SQLite has no hook before the call of a function. A function that replaces a built-in one cannot
//! call the original, and changes plans and counts of steps. So the store exchanges the pointers to
//! the functions in place.
//!
//! Invariant: nothing here is used unless [`is_known_build`]. Compare each structure with
//! `sqlite3.c` before you change [`SOURCE_ID`].

use std::ffi::{CStr, c_char, c_int, c_void};
use std::{ptr, slice};

use libsqlite3_sys as sys;
use rusqlite::Connection;

const SOURCE_ID: &CStr =
    c"2026-12-07 14:18:39 c63252be05c68d554991a6c822b67595ea358916c16f2c27d1c611000e56a985";

/// These options add fields to [`Instruction`].
const OTHER_LAYOUTS: [&CStr; 5] = [
    c"DEBUG",
    c"ENABLE_EXPLAIN_COMMENTS",
    c"ENABLE_STMT_SCANSTATUS",
    c"VDBE_COVERAGE",
    c"ENABLE_BYTECODE_VTAB",
];

/// The kinds of the fourth operand: `P4_FUNCDEF`, `P4_VTAB` and `P4_FUNCCTX`.
const AGGREGATE: i8 = -8;
const VIRTUAL_TABLE: i8 = -12;
const SCALAR_CALL: i8 = -14;

pub(super) type BuiltinCall =
    unsafe extern "C" fn(*mut sys::sqlite3_context, c_int, *mut *mut sys::sqlite3_value);

/// `FuncDef`
#[repr(C)]
pub(super) struct FunctionDefinition {
    _arguments: i16,
    _flags: u32,
    _links: [*mut c_void; 2],
    call: BuiltinCall,
    _other_calls: [*mut c_void; 3],
    name: *const c_char,
}

/// `sqlite3_context`
#[repr(C)]
pub(super) struct FunctionContext {
    _result: *mut c_void,
    pub(super) function: *mut FunctionDefinition,
}

/// `JsonString`, the state of an aggregate of JSON.
#[repr(C)]
pub(super) struct JsonBuffer {
    _links: [*mut c_void; 2],
    _capacity: u64,
    pub(super) length: u64,
}

/// `Module`, for FTS5.
#[repr(C)]
pub(super) struct FullTextModule {
    pub(super) methods: *const sys::sqlite3_module,
    _name: *const c_char,
    _references: c_int,
    pub(super) state: *mut FullTextState,
}

/// `Fts5Global`
#[repr(C)]
pub(super) struct FullTextState {
    _api: sys::fts5_api,
    _connection: *mut c_void,
    pub(super) cursor_count: i64,
    pub(super) functions: *mut FullTextFunction,
}

/// `Fts5Auxiliary`
#[repr(C)]
pub(super) struct FullTextFunction {
    _state: *mut c_void,
    pub(super) name: *const c_char,
    pub(super) user_data: *mut c_void,
    pub(super) call: sys::fts5_extension_function,
    _destructor: *mut c_void,
    pub(super) next: *mut FullTextFunction,
}

/// `VTable`
#[repr(C)]
struct VirtualTable {
    _connection: *mut c_void,
    module: *mut FullTextModule,
}

/// `Vdbe`
#[repr(C)]
struct CompiledProgram {
    _links: [*mut c_void; 4],
    _counts: [c_int; 6],
    _changes: i64,
    _statement: c_int,
    _time_and_violations: [i64; 4],
    _memory: [*mut c_void; 4],
    instructions: *const Instruction,
    length: c_int,
}

/// `VdbeOp`, whole.
#[repr(C)]
struct Instruction {
    _opcode: u8,
    kind: i8,
    _flags: u16,
    _numbers: [c_int; 3],
    operand: *mut c_void,
}

pub(super) fn is_known_build() -> bool {
    // SAFETY: both functions only read constants.
    unsafe {
        let is_used = |option: &&CStr| sys::sqlite3_compileoption_used(option.as_ptr()) != 0;
        CStr::from_ptr(sys::sqlite3_sourceid()) == SOURCE_ID && !OTHER_LAYOUTS.iter().any(is_used)
    }
}

/// Puts `call` in the place of a built-in function. Returns the original.
///
/// # Safety
/// The definition is a variable of SQLite, and no statement runs.
pub(super) unsafe fn replace_call(
    definition: *mut FunctionDefinition,
    call: BuiltinCall,
) -> BuiltinCall {
    // SAFETY: the caller ensures that the definition is valid and not in use.
    unsafe { std::mem::replace(&mut (*definition).call, call) }
}

/// The first function that a statement calls. A built-in one lives as long as the process.
pub(super) fn function_in(connection: &Connection, sql: &str) -> Option<*mut FunctionDefinition> {
    find_operand(connection, sql, |instruction| match instruction.kind {
        AGGREGATE => Some(instruction.operand.cast()),
        // SAFETY: an operand of this kind has this type.
        SCALAR_CALL => Some(unsafe { (*instruction.operand.cast::<FunctionContext>()).function }),
        _ => None,
    })
}

/// The scalar function with this name, if a statement calls it.
pub(super) fn named_function_in(
    connection: &Connection,
    sql: &str,
    name: &CStr,
) -> Option<*mut FunctionDefinition> {
    find_operand(connection, sql, |instruction| match instruction.kind {
        // SAFETY: an operand of this kind has this type, and each function has a name.
        SCALAR_CALL => unsafe {
            let function = (*instruction.operand.cast::<FunctionContext>()).function;
            (CStr::from_ptr((*function).name) == name).then_some(function)
        },
        _ => None,
    })
}

/// The module of the first virtual table in a statement. It lives as long as the connection.
pub(super) fn module_in(connection: &Connection, sql: &str) -> Option<*mut FullTextModule> {
    find_operand(connection, sql, |instruction| match instruction.kind {
        // SAFETY: an operand of this kind has this type.
        VIRTUAL_TABLE => Some(unsafe { (*instruction.operand.cast::<VirtualTable>()).module }),
        _ => None,
    })
}

fn find_operand<T>(
    connection: &Connection,
    sql: &str,
    select: impl Fn(&Instruction) -> Option<T>,
) -> Option<T> {
    let mut statement = ptr::null_mut();
    // SAFETY: the connection is open, and the text has this length. The instructions are read only
    // if the statement exists, and before it is finalized.
    unsafe {
        let text = sql.as_ptr().cast();
        let length = sql.len() as c_int;
        sys::sqlite3_prepare_v2(connection.handle(), text, length, &mut statement, ptr::null_mut());
        let program = statement.cast::<CompiledProgram>().as_ref()?;
        let instructions = slice::from_raw_parts(program.instructions, program.length as usize);
        let found = instructions.iter().find_map(select);
        sys::sqlite3_finalize(statement);
        found
    }
}
