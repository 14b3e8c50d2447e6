# Adapts a dump of the early 1.0 release, or one that has the extension idem_inbox_compat.
# See docs/operations/upgrading.md.

# Leave table data alone.
/^COPY .* FROM stdin;$/,/^\\\.$/b

# That extension no longer exists, and had no data.
/^(CREATE|DROP|COMMENT ON) EXTENSION (IF (NOT )?EXISTS )?"?idem_inbox_compat"?[ ;]/d
/^(GRANT|REVOKE) .* ON (SCHEMA "?idem_compat"? |(FUNCTION|TABLE) "?idem_compat"?\.)/d

# Some functions of early 1.0 had other signatures.
/^(GRANT|REVOKE) [A-Z ]+ ON FUNCTION /{
s/(\."?idem_(claim|begin|complete|seen|status|result|extend|takeover|abandon|resolve|forget|import)"?\("?message_id"?) "?text"?,/\1 anycompatible,/
s/(\."?idem_claim_many"?\("?message_ids"?) "?text"?\[\],/\1 anycompatiblearray,/
s/\."?idem_complete"?\("?result"? "?jsonb"?\)/.idem_finish(result jsonb)/
s/(\."?idem_register"?\(.*"?owner"? "?name"?)\)/\1, renew boolean)/
}
