# Passes on the output of `cargo test`, and appends its counts to the file `results`. Repeats the
# panic of each failed test at the end, because the summary of `.ci/run` has only the last lines.
{ print; fflush() }
/^failures:$/ { is_failure = 1 }
/^test result:/ { is_failure = 0; print $4, $6, 0 >>results }
is_failure && / panicked at / { lines_left = 3 }
lines_left-- > 0 { panics = panics $0 "\n" }
END { printf "%s", panics }
