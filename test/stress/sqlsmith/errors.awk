# Judges the errors of class XX in a verbose server log whose lines begin with
# the SQLSTATE:
#
#     awk -f errors.awk src/*/*.[ch] src/*/*/*.[ch] server.log
#
# Prints each fault of the extension with its statement, and fails if there is
# one.  Other errors are only counted.

# Some of the server's files have the same names, so functions are compared too.
FILENAME ~ /\.[ch]$/ {
	if (match($0, /^[A-Za-z0-9_]+\(/)) {
		file = FILENAME
		sub(/.*\//, "", file)
		ours[substr($0, 1, RLENGTH - 1) ", " file] = 1
	}
	next
}

# A statement can damage history and then read it.  All are rolled back, so no
# other statement may find damage.
function is_own_damage()
{
	return message ~ /of the history has a damaged row|invalid array in table "idem_history_/ &&
		tolower(statement) ~ /^[ \t]*(insert into|update|delete from|merge into)[ \t]+(public\.)?idem_history_/
}

function judge()
{
	if (entry == "")
		return
	if (!(location in ours) && location !~ /^idem_/)
		tolerated["raised by the server in " location ": " message]++
	else if (is_own_damage())
		tolerated["after the statement's own write to history: " message]++
	else {
		printf "%s", entry
		faults++
	}
	entry = location = statement = ""
}

/^[0-9A-Z]+ (LOG|WARNING|ERROR|FATAL|PANIC):  / {
	judge()
	internal = /^XX/
	message = substr($0, index($0, ":  ") + 3)
	gsub(/segment -?[0-9]+/, "segment N", message)
}

!internal { next }

{ entry = entry $0 "\n" }

/^XX... LOCATION:  / {
	location = $3 " " $4
	sub(/:[0-9]+$/, "", location)
}

statement != "" { statement = statement $0 }

/^XX... STATEMENT:  / { statement = substr($0, index($0, ":  ") + 2) }

END {
	judge()
	for (kind in tolerated)
		print "sqlsmith: " tolerated[kind] " tolerated, " kind
	exit faults > 0
}
