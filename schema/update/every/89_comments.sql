-- @function_comments

-- @include install/comments.extension.sql
