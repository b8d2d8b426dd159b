"""The tests of fred that cannot pass here, by reason."""

from suite import LeftOut

LEFT_OUT = (LeftOut("needs BLPOP", ("fred::*::other::should_support_options_with_pipeline::*",)),)
