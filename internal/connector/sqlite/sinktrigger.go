package sqlite

import (
	"encoding/json"
	"regexp"
	"strings"

	"weir/internal/connector/store"
	"weir/internal/connector/table"
)

var (
	// triggerEvent finds when a trigger of SQLite runs, in the statement that has made it.
	triggerEvent = regexp.MustCompile(`(?is)\b(AFTER\s+)?(INSERT|UPDATE|DELETE)\s+(?:ON|OF)\b`)
	// raisedText finds the text of a RAISE in its error.
	raisedText = regexp.MustCompile(`(?s)constraint failed: (.+) \(\d+\)$`)
)

// MayComeFromAfterTrigger reports whether the table has such a trigger, and no other that raises the text of the error. SQLite does not name the trigger.
func (s *sink) MayComeFromAfterTrigger(tx table.Transaction, why store.UnclassifiedError) (late bool, err error) {
	list, err := tx.Query(`SELECT json_group_array(sql) FROM sqlite_master WHERE type = 'trigger' AND '"' || tbl_name || '"' = ? COLLATE NOCASE`, s.table)
	var triggers []string
	if err == nil {
		err = json.Unmarshal(list, &triggers)
	}
	raised := raisedText.FindStringSubmatch(why.Error())
	for _, text := range triggers {
		event := triggerEvent.FindStringSubmatch(text)
		if event == nil {
			continue
		}
		inserts := strings.EqualFold(event[2], "INSERT")
		switch {
		case inserts && event[1] != "":
			late = true
		case raised != nil && (inserts || s.IsUpsert()) && strings.Contains(text, strings.ReplaceAll(raised[1], "'", "''")):
			return false, nil
		}
	}
	return late, err
}
