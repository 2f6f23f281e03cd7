//! The mathematical functions of SQLite. They use the crate `libm` instead of the C library, so
//! they have the same results on every system.

use std::f64::consts::PI;

use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, Result};

use self::MathFunction::{Binary, Constant, Rounding, Unary};

const FUNCTIONS: [(&str, MathFunction); 30] = [
    ("acos", Unary(libm::acos)),
    ("acosh", Unary(|x| if x >= 1.0 { libm::acosh(x) } else { f64::NAN })),
    ("asin", Unary(libm::asin)),
    ("asinh", Unary(libm::asinh)),
    ("atan", Unary(libm::atan)),
    ("atan2", Binary(libm::atan2)),
    ("atanh", Unary(libm::atanh)),
    ("ceil", Rounding(libm::ceil)),
    ("ceiling", Rounding(libm::ceil)),
    ("cos", Unary(libm::cos)),
    ("cosh", Unary(libm::cosh)),
    ("degrees", Unary(|x| x * (180.0 / PI))),
    ("exp", Unary(libm::exp)),
    ("floor", Rounding(libm::floor)),
    ("ln", Unary(|x| libm::log(positive(x)))),
    ("log", Unary(|x| libm::log10(positive(x)))),
    ("log", Binary(logarithm)),
    ("log10", Unary(|x| libm::log10(positive(x)))),
    ("log2", Unary(|x| libm::log2(positive(x)))),
    ("mod", Binary(libm::fmod)),
    ("pi", Constant(PI)),
    ("pow", Binary(libm::pow)),
    ("power", Binary(libm::pow)),
    ("radians", Unary(|x| x * (PI / 180.0))),
    ("sin", Unary(libm::sin)),
    ("sinh", Unary(libm::sinh)),
    ("sqrt", Unary(libm::sqrt)),
    ("tan", Unary(libm::tan)),
    ("tanh", Unary(libm::tanh)),
    ("trunc", Rounding(libm::trunc)),
];

/// A longer text counts as no number, so that each call takes a bounded time.
const NUMBER_BYTES_MAX: usize = 4096;

/// SQLite turns NaN into NULL.
#[derive(Clone, Copy)]
enum MathFunction {
    Constant(f64),
    /// An integer stays as it is.
    Rounding(fn(f64) -> f64),
    Unary(fn(f64) -> f64),
    Binary(fn(f64, f64) -> f64),
}

pub(crate) fn install(connection: &Connection) -> Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8
        | FunctionFlags::SQLITE_INNOCUOUS
        | FunctionFlags::SQLITE_DETERMINISTIC;
    for (name, function) in FUNCTIONS {
        connection.create_scalar_function(name, function.arguments(), flags, move |call| {
            Ok(function.evaluate(call))
        })?;
    }
    Ok(())
}

/// For the slots of release 0.3.0, which did not have them.
pub(crate) fn remove(connection: &Connection) -> Result<()> {
    for (name, function) in FUNCTIONS {
        connection.remove_function(name, function.arguments())?;
    }
    Ok(())
}

impl MathFunction {
    fn arguments(self) -> i32 {
        match self {
            Constant(_) => 0,
            Rounding(_) | Unary(_) => 1,
            Binary(_) => 2,
        }
    }

    /// `None` if an argument is no number.
    fn evaluate(self, call: &Context<'_>) -> Option<Value> {
        let real = |index| match number(call.get_raw(index))? {
            ValueRef::Integer(integer) => Some(integer as f64),
            other => other.as_f64().ok(),
        };
        Some(match self {
            Constant(value) => Value::Real(value),
            Rounding(_) if let ValueRef::Integer(integer) = number(call.get_raw(0))? => {
                Value::Integer(integer)
            }
            Rounding(function) | Unary(function) => Value::Real(function(real(0)?)),
            Binary(function) => Value::Real(function(real(0)?, real(1)?)),
        })
    }
}

fn number(value: ValueRef<'_>) -> Option<ValueRef<'_>> {
    match value {
        ValueRef::Integer(_) | ValueRef::Real(_) => Some(value),
        // Rust also reads `inf` and `nan`, which have no digit.
        ValueRef::Text(text)
            if text.len() <= NUMBER_BYTES_MAX && text.iter().any(u8::is_ascii_digit) =>
        {
            let text = str::from_utf8(text.trim_ascii()).ok()?;
            text.parse().map(ValueRef::Integer).or_else(|_| text.parse().map(ValueRef::Real)).ok()
        }
        _ => None,
    }
}

fn positive(x: f64) -> f64 {
    if x > 0.0 { x } else { f64::NAN }
}

fn logarithm(base: f64, x: f64) -> f64 {
    if base == 1.0 { f64::NAN } else { libm::log(positive(x)) / libm::log(positive(base)) }
}
