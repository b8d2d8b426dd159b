"""The tests of fred that cannot pass here, by reason."""

LEFT_OUT = ()
