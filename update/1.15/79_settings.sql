--
-- An invalid idem_inbox.retention no longer ends an override, and idem_health()
-- reports every setting that the library refuses.
--
-- @replace idem_set_retention

-- @include 79_health_settings.sql

-- @create idem_inbox_private._idem_ignored_retention

-- @replace idem_health_retention
