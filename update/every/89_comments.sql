-- @function_comments

-- @include 89_comments.sql
