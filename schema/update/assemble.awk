# Joins SQL files into one script of the extension:
#
#     awk -f schema/update/assemble.awk FILE...                the installation
#     awk -v update=VERSION -f schema/update/assemble.awk FILE... STEP...
#
# The FILEs are those of schema/order.list, without the portable edition's.
# An update takes its definitions from schema/ with these lines:
#
#     -- @include FILE   a whole file, such as health/settings.extension.sql
#     -- @create NAME    a new function, procedure, view, table, index or type
#     -- @replace NAME   a changed function, procedure or view
#     -- @comment NAME   only the comments of an object
#     -- @function_comments   the comments of all functions and procedures
#     -- @shared FILE    a changed shared file, such as letter/keys.shared.sql
#     -- @lock NAME [MODE]   a table or view to lock, if the update need not lock them all
#
# An object is its CREATE and what follows in its file, up to the next CREATE, DO or
# empty line between statements.  For an overloaded function, NAME continues into the
# arguments as they are written: idem_fingerprint(payload json).
#
# @replace leaves out GRANT and REVOKE.  On an existing object they would record
# the users' grants as the extension's own, and pg_dump would omit those.
#
# @shared and @lock may be in any step, because schema/update/every acts on them.  There,
# @locks@ becomes a JSON object with the lock mode of each relation, and
# @created_functions@ the names of the functions that the update creates.  A line
# @shared@ becomes the shared files, which must come before the steps among the
# arguments: all of them in the installation, and the changed ones in an update.

function fail(message)
{
	print FILENAME ":" FNR ": " message >"/dev/stderr"
	failed = 1
	exit 1
}

# Follows a line's dollar quotes; "quote" is the outermost one that is open.
function track_quotes(line,    tag)
{
	while (match(line, /[$][a-z_]*[$]/)) {
		tag = substr(line, RSTART, RLENGTH)
		line = substr(line, RSTART + RLENGTH)
		if (!quote)
			quote = tag
		else if (quote == tag)
			quote = ""
	}
}

# Files one line of schema/ under its object.
function read_definition(line)
{
	if (!in_statement) {
		if (FNR == 1 || line ~ /^(CREATE |DO |$)/)
			object = 0
		if (line ~ /^CREATE /) {
			object = ++objects
			heading[object] = line
			sub(/^CREATE (UNIQUE )?[A-Z]+ /, "", heading[object])
		}
		verb = $1
		is_function_comment = (line ~ /^COMMENT ON (FUNCTION|PROCEDURE) /)
	}
	whole[object] = whole[object] line "\n"
	if (verb == "CREATE" || verb == "COMMENT")
		definition[object] = definition[object] line "\n"
	if (verb == "COMMENT")
		comments[object] = comments[object] line "\n"
	if (is_function_comment)
		function_comments = function_comments line "\n"

	if (line !~ /^[ \t]*(--|\\|$)/) {
		track_quotes(line)
		in_statement = (quote || line !~ /;$/)
	}
}

function find_object(name,    i, found)
{
	for (i = 1; i <= objects; i++) {
		if (index(heading[i], name) != 1 || substr(heading[i], length(name) + 1) ~ /^[a-z0-9_]/)
			continue
		if (found)
			fail("schema/ defines " name " more than once; add its first arguments")
		found = i
	}
	if (!found)
		fail("schema/ does not define " name)
	return found
}

function expand(directive, name,    text)
{
	if (directive == "@create")
		return whole[find_object(name)]
	if (directive == "@comment")
		return comments[find_object(name)]
	if (directive == "@function_comments")
		return function_comments
	if (directive == "@shared") {
		if (!(name in shared))
			fail("schema/ has no shared file " name)
		changed[name] = 1
		return ""
	}
	if (directive == "@lock") {
		if (!sub(/ /, "\": \"", name))
			name = name "\": \"ACCESS EXCLUSIVE"
		locks = locks (locks ? ", " : "") "\"" name "\""
		return ""
	}
	if (directive == "@replace") {
		text = definition[find_object(name)]
		sub(/^CREATE/, "CREATE OR REPLACE", text)
		return text
	}
	if (directive != "@include")
		fail("unknown directive " directive)
	if (!(name in files))
		fail("schema/ has no file " name)
	return files[name]
}

function created_functions(    lines, total, i, names)
{
	total = split(script, lines, "\n")
	for (i = 1; i <= total; i++) {
		if (sub(/^CREATE (FUNCTION |PROCEDURE |OR REPLACE FUNCTION @schema@[.])/, "", lines[i]) &&
			sub(/\(.*/, "", lines[i]))
			names = names (names ? ", " : "") lines[i]
	}
	return names
}

function shared_files(    i, text)
{
	for (i = 1; i <= shared_count; i++) {
		if (!update || (shared_name[i] in changed))
			text = text (text ? "\n" : "") shared[shared_name[i]]
	}
	return text
}

FNR == 1 {
	file = substr(FILENAME, match(FILENAME, /[^\/]*\/[^\/]*$/))
}

FILENAME ~ /[.]shared[.]sql$/ {
	if (FNR == 1)
		shared_name[++shared_count] = file
	shared[file] = shared[file] $0 "\n"
	next
}

update && FILENAME ~ /[.]extension[.]sql$/ {
	files[file] = files[file] $0 "\n"
	read_definition($0)
	next
}

FNR == 1 && script {
	script = script "\n"
}

/^-- @/ {
	script = script expand($2, substr($0, length($2) + 5))
	next
}

{
	script = script $0 "\n"
}

END {
	if (failed)
		exit 1
	if (at = index(script, "\n@shared@\n"))
		script = substr(script, 1, at) shared_files() substr(script, at + length("\n@shared@\n"))
	sub(/@created_functions@/, created_functions(), script)
	sub(/@locks@/, "{" locks "}", script)
	gsub(/@sql_version@/, update, script)
	printf "%s", script
}
