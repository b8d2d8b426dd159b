//! The forms that log in and allow changes.

use rivermark_inspect::{Parameters, Text, link};

use crate::backend::User;
use crate::html::{Banner, Block, Form, Input, Page, Section, Tone, name, spans};
use crate::origin::Origin;

/// A link to a form that redirects to `next` afterwards.
pub fn link_with_next(form: &str, next: &str) -> String {
    link(form, &Parameters::default().with("next", next))
}

/// The redirect target after a form. Only a page of the console qualifies, to prevent open redirects.
pub fn next(query: &Parameters) -> String {
    let is_ours = |next: &String| {
        let path = next.split('?').next().unwrap_or_default();
        !path.is_empty()
            && path.bytes().all(|byte| byte.is_ascii_lowercase())
            && next.bytes().all(|byte| byte.is_ascii_graphic())
    };
    query.word("next").filter(is_ours).unwrap_or_else(|| "./".to_owned())
}

pub fn login_page(origin: Origin, next: &str, typed_name: Option<Text>) -> Page {
    let form = Form::post(&link_with_next("login", next), "")
        .input(Input::new("text", "user", "User").hint("default").value(typed_name))
        .input(Input::new("password", "password", "Password"));
    Page {
        subtitle: spans!["Use the same user and password as with redis-cli."],
        ..page("Log in", origin, form)
    }
}

pub fn unlock_page(origin: Origin, next: &str, user: &dyn User, token: &str) -> Page {
    let mut form = Form::post(&link_with_next("unlock", next), token);
    if user.needs_password() {
        form = form.input(Input::new("username", "user", "").value(Some(user.name())));
        form =
            form.input(Input::new("password", "password", &format!("Password for {}", name(&user.name()))));
    }
    let subtitle = spans![
        "The console is read-only until you allow changes, and again after 15 minutes. \
                           You see what each change does before it runs."
    ];
    Page { subtitle, ..page("Allow changes", origin, form) }
}

fn page(title: &str, origin: Origin, form: Form) -> Page {
    let mut page = Page::dialog(title);
    if !origin.remote.is_tls && !origin.is_local {
        let warning = Banner::new(Tone::Warn, spans!["The connection to this node is not encrypted."]);
        page.banners.push(warning.line(spans![
            "Others on its network can read passwords. A node with TLS also accepts https://."
        ]));
    }
    page.sections.push(Section::new("", [Block::Form(form.button(title))]));
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_leads_only_to_pages_of_the_console() {
        let after = |target: &str| next(&Parameters::default().with("next", target));
        assert_eq!(after("stream?name=a%2Fb&at=1-0"), "stream?name=a%2Fb&at=1-0");
        for elsewhere in
            ["//example.invalid", "https://example.invalid", "\\\\x", "javascript:1", "../x", "?a", "a?é"]
        {
            assert_eq!(after(elsewhere), "./", "{elsewhere}");
        }
    }
}
