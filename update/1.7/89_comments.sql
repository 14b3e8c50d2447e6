-- @function_comments

-- @comment idem_outbox

-- @include 89_comments.sql
