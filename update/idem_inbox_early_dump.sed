# Rewrites the function signatures in the GRANT and REVOKE commands of a dump
# taken from the early 1.0 release.  See UPGRADING.md.

# Leave table data alone.
/^COPY .* FROM stdin;$/,/^\\\.$/b

/^(GRANT|REVOKE) [A-Z ]+ ON FUNCTION /{
s/(\."?idem_(claim|begin|complete|seen|status|result|extend|takeover|abandon|resolve|forget|import)"?\("?message_id"?) "?text"?,/\1 anycompatible,/
s/(\."?idem_claim_many"?\("?message_ids"?) "?text"?\[\],/\1 anycompatiblearray,/
s/\."?idem_complete"?\("?result"? "?jsonb"?\)/.idem_finish(result jsonb)/
s/(\."?idem_register"?\(.*"?owner"? "?name"?)\)/\1, renew boolean)/
}
