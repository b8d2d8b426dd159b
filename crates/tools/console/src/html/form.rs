//! Forms. They work without the script.

use askama::Template;
use askama::filters::HtmlSafe;

use super::grid::Grid;

#[derive(Default, Template)]
#[template(path = "form.html", whitespace = "minimize")]
pub struct Form {
    method: &'static str,
    action: String,
    inputs: Vec<Input>,
    /// A table whose rows have checkboxes.
    pub grid: Option<Grid>,
    /// Each has a label, and the value that it sends as `do`.
    buttons: Vec<(String, &'static str)>,
    pub is_dangerous: bool,
}

impl HtmlSafe for Form {}

#[derive(Default)]
pub struct Input {
    /// A type of HTML's `input`, `textarea`, `select` among the suggestions, or `username`, which only password managers see.
    kind: &'static str,
    name: &'static str,
    label: String,
    value: String,
    hint: &'static str,
    /// Explains the input, below it.
    note: &'static str,
    suggestions: Vec<String>,
}

impl Form {
    /// A form that adds its inputs to a link. Browsers drop the query of a form's action, and alter values that are not
    /// plain text, so the query travels encoded in `with`, which the routes unpack.
    pub fn get(href: &str) -> Self {
        let (path, query) = href.split_once('?').unwrap_or((href, ""));
        Self { method: "get", action: path.to_owned(), ..Self::default() }.input(Input::hidden("with", query))
    }

    pub fn post(href: &str, token: &str) -> Self {
        Self { method: "post", action: href.to_owned(), ..Self::default() }
            .input(Input::hidden("token", token))
    }

    pub fn input(mut self, input: Input) -> Self {
        self.inputs.push(input);
        self
    }

    pub fn button(self, label: &str) -> Self {
        self.choice(label, "")
    }

    pub fn choice(mut self, label: &str, value: &'static str) -> Self {
        self.buttons.push((label.to_owned(), value));
        self
    }
}

impl Input {
    pub fn new(kind: &'static str, name: &'static str, label: &str) -> Self {
        Self { kind, name, label: label.to_owned(), ..Self::default() }
    }

    pub fn hidden(name: &'static str, value: &str) -> Self {
        Self::new("hidden", name, "").value(Some(value))
    }

    pub fn value(self, value: Option<impl AsRef<[u8]>>) -> Self {
        Self {
            value: value
                .map(|value| String::from_utf8_lossy(value.as_ref()).into_owned())
                .unwrap_or_default(),
            ..self
        }
    }

    pub fn hint(self, hint: &'static str) -> Self {
        Self { hint, ..self }
    }

    pub fn note(self, note: &'static str) -> Self {
        Self { note, ..self }
    }

    pub fn suggest(self, suggestions: Vec<String>) -> Self {
        Self { suggestions, ..self }
    }

    fn autocomplete(&self) -> &'static str {
        match self.name {
            "user" => "username",
            "password" => "current-password",
            _ => "off",
        }
    }
}
