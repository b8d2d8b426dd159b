//! Which of several futures completed. If more than one is ready, the earliest argument wins.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Select2<A, B> {
    First(A),
    Second(B),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Select3<A, B, C> {
    First(A),
    Second(B),
    Third(C),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Select4<A, B, C, D> {
    First(A),
    Second(B),
    Third(C),
    Fourth(D),
}
