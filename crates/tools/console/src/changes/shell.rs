//! A command as a line that is safe to paste into a shell.

use rivermark_inspect::Text;
use rivermark_output::human;
use rivermark_output::shell::{quote, quote_for_redis};

const LINE_BYTES_MAX: usize = 4096;

pub fn line(redis_cli: &str, db: u8, command: &[Text]) -> String {
    let bytes: usize = command.iter().map(|word| word.0.len()).sum();
    if bytes > LINE_BYTES_MAX {
        return format!("# {} with {}, which is too long to show", command[0], human::bytes(bytes as u64));
    }
    let is_plain = command.iter().all(|word| word.to_string().as_bytes() == word.0);
    let mut line = vec![redis_cli.to_owned()];
    if db != 0 {
        line.push(format!("-n {db}"));
    }
    if !is_plain {
        line.push("--quoted-input".to_owned());
    }
    line.extend(
        command.iter().map(|word| quote(if is_plain { word.to_string() } else { quote_for_redis(&word.0) })),
    );
    line.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_text_stays_text_in_a_shell() {
        let command = ["XADD", "a:b", "*", "", "it's $(x)"].map(Text::of);
        assert_eq!(line("redis-cli", 2, &command), r#"redis-cli -n 2 XADD a:b '*' '' "it's "'$(x)'"#);
        let binary = [Text::of("XLEN"), Text::of(b"\xff\n")];
        assert_eq!(line("redis-cli", 0, &binary), r#"redis-cli --quoted-input '"XLEN"' "\"\\xff\\n\"""#);
    }
}
