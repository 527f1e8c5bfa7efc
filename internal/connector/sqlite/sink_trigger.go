package sqlite

import (
	"encoding/json"
	"regexp"
	"strings"

	"weir/internal/connector/store"
	"weir/internal/connector/table"
)

var (
	// triggerEventPattern extracts the timing and the event from a CREATE TRIGGER statement.
	triggerEventPattern = regexp.MustCompile(`(?is)\b(AFTER\s+)?(INSERT|UPDATE|DELETE)\s+(?:ON|OF)\b`)
	// raiseMessagePattern extracts the message of a RAISE from the error that it causes.
	raiseMessagePattern = regexp.MustCompile(`(?s)constraint failed: (.+) \(\d+\)$`)
)

// MayComeFromAfterTrigger implements table.Database. It reports whether cause, the error of a failed insert, may come
// from an AFTER INSERT trigger.
//
// The caller must decide whether the row is bad or the database is failing. It tests the database by inserting a control
// row, which may be a copy of a row that is already stored. If a unique key rejects that copy, the database normally
// counts as working. But AFTER triggers run only once the unique keys have been checked, so the copy never reaches them.
// The test thus proves nothing if the error came from such a trigger.
//
// SQLite's errors do not name the trigger, but they do quote the message of its RAISE. So the result is true if the table
// has an AFTER INSERT trigger, unless that message occurs in the SQL of another kind of trigger that could have fired.
func (s *sink) MayComeFromAfterTrigger(tx table.Transaction, cause store.UnclassifiedError) (hasAfterTrigger bool, err error) {
	triggersJSON, err := tx.Query(`SELECT json_group_array(sql) FROM sqlite_master WHERE type = 'trigger' AND '"' || tbl_name || '"' = ? COLLATE NOCASE`,
		s.quotedTable)
	var triggers []string
	if err == nil {
		err = json.Unmarshal(triggersJSON, &triggers)
	}
	raised := raiseMessagePattern.FindStringSubmatch(cause.Error())
	for _, triggerSQL := range triggers {
		event := triggerEventPattern.FindStringSubmatch(triggerSQL)
		if event == nil {
			continue
		}
		// event[1] is "AFTER " or empty, and event[2] is the operation. raised[1] is the message of the RAISE.
		onInsert := strings.EqualFold(event[2], "INSERT")
		switch {
		case onInsert && event[1] != "":
			hasAfterTrigger = true
		// Another kind of trigger has this message. It could have fired if it is on INSERT, or if the sink does upserts, which
		// also update rows.
		case raised != nil && (onInsert || s.IsUpsert()) && strings.Contains(triggerSQL, strings.ReplaceAll(raised[1], "'", "''")):
			return false, nil
		}
	}
	return hasAfterTrigger, err
}
