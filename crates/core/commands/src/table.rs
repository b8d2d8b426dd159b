//! A table with a row for each variant of an enum, and a column for each function of it.

/// Defines each function as a `match` whose arms are its column. A missing row or cell does not compile, and a cell is evaluated
/// only when its function is called.
#[macro_export]
macro_rules! table {
    (columns {} match $subject:ident { $($variant:pat => ;)+ }) => {};
    (
        columns {
            $(#[$attribute:meta])* $visibility:vis fn $name:ident $(<$lifetime:lifetime>)? ($($parameter:tt)*) -> $result:ty;
            $($column:tt)*
        }
        match $subject:ident { $($variant:pat => $cell:expr $(, $later:expr)*;)+ }
    ) => {
        $(#[$attribute])*
        #[allow(unused_variables, reason = "a row binds what any of its cells needs")]
        $visibility fn $name $(<$lifetime>)? ($($parameter)*) -> $result {
            match $subject { $($variant => $cell,)+ }
        }
        $crate::table! { columns { $($column)* } match $subject { $($variant => $($later),*;)+ } }
    };
}
