//! The highlighted row of `top`, and how far the table is scrolled.

use std::ops::Range;

use rivermark_inspect::Text;

/// What a row shows. It identifies the row while refreshes change the order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Stream {
        db: u8,
        stream: Text,
    },
    Group {
        db: u8,
        stream: Text,
        group: Text,
    },
    /// A consumer, a command or a node. There is nothing to open.
    Other(Text),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Cursor {
    pub(super) index: usize,
    /// `None` until the user moves the cursor, so that an untouched screen keeps showing the top of the list.
    follows: Option<Subject>,
    first_visible: usize,
}

impl Cursor {
    pub(super) fn move_by(&mut self, step: isize, rows: &[Subject]) {
        self.index = self.index.saturating_add_signed(step).min(rows.len().saturating_sub(1));
        self.follows = rows.get(self.index).cloned();
    }

    /// Finds the cursor's row again. If it is gone, the cursor stays at its position.
    pub(super) fn follow(&mut self, rows: &[Subject]) {
        if let Some(subject) = &self.follows {
            self.index = rows.iter().position(|row| row == subject).unwrap_or(self.index);
            self.move_by(0, rows);
        }
    }

    /// Scrolls no further than needed to show the cursor, and returns the visible rows.
    pub(super) fn scroll(&mut self, rows: usize, height: usize) -> Range<usize> {
        let lowest = (self.index + 1).saturating_sub(height);
        self.first_visible = self.first_visible.min(self.index).max(lowest).min(rows.saturating_sub(height));
        self.first_visible..rows.min(self.first_visible + height)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(names: &str) -> Vec<Subject> {
        names.bytes().map(|name| Subject::Other(Text::of([name]))).collect()
    }

    #[test]
    fn a_moved_cursor_stays_on_its_row_when_the_order_changes() {
        let mut cursor = Cursor::default();
        cursor.follow(&rows("abc"));
        cursor.follow(&rows("cba"));
        assert_eq!(cursor.index, 0);
        cursor.move_by(1, &rows("abc"));
        for (names, index) in [("acb", 2), ("bac", 0), ("xyb", 2), ("xy", 1), ("yx", 0), ("", 0)] {
            cursor.follow(&rows(names));
            assert_eq!(cursor.index, index, "{names}");
        }
    }

    #[test]
    fn the_table_scrolls_only_when_the_cursor_leaves_the_screen() {
        let mut cursor = Cursor::default();
        let rows = rows("abcdefgh");
        for (step, visible) in [(2, 0..3), (1, 1..4), (-2, 1..4), (isize::MAX, 5..8), (isize::MIN, 0..3)] {
            cursor.move_by(step, &rows);
            assert_eq!(cursor.scroll(rows.len(), 3), visible, "{step}");
        }
        assert_eq!((cursor.scroll(8, 20), cursor.scroll(8, 0).len()), (0..8, 0));
    }
}
