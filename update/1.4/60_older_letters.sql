--
-- The letters of versions before 1.3 move to idem_letter, and their records are marked.
--
CREATE PROCEDURE idem_adopt_letters() AS 'MODULE_PATHNAME' LANGUAGE C;
CALL idem_adopt_letters();
DROP PROCEDURE idem_adopt_letters();
