package sink

// Whether an error may come from a trigger that runs only after a new row has passed the unique keys. A row that repeats a key
// does not reach such a trigger, so it says nothing about that error.

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
)

// Bits of pg_trigger.tgtype (PostgreSQL, catalog/pg_trigger.h).
const (
	triggerBefore  = 1 << 1
	triggerInsert  = 1 << 2
	triggerUpdate  = 1 << 4
	triggerInstead = 1 << 6
)

// late looks for the function of such a trigger in the context of the error. The trigger may be on a partition, or behind a view.
func (s *postgres) late(tx transaction, why doubt) (bool, error) {
	mask := triggerBefore | triggerInsert | triggerInstead
	if s.upserts() {
		mask |= triggerUpdate
	}
	name, err := tx.query(fmt.Sprintf(`SELECT proname::text FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid WHERE tgtype & %d = %d
		AND (strpos($1, proname || '(') > 0 OR strpos($1, proname || '"') > 0) LIMIT 1`, mask, triggerInsert), why.where)
	return name != nil, err
}

var (
	// triggerEvent finds when a trigger of SQLite runs, in the statement that has made it.
	triggerEvent = regexp.MustCompile(`(?is)\b(AFTER\s+)?(INSERT|UPDATE|DELETE)\s+(?:ON|OF)\b`)
	// raisedText finds the text of a RAISE in its error.
	raisedText = regexp.MustCompile(`(?s)constraint failed: (.+) \(\d+\)$`)
)

// late reports whether the table has such a trigger, and no other that raises the text of the error. SQLite does not name the trigger.
func (s *sqliteTable) late(tx transaction, why doubt) (late bool, err error) {
	list, err := tx.query(`SELECT json_group_array(sql) FROM sqlite_master WHERE type = 'trigger' AND '"' || tbl_name || '"' = ? COLLATE NOCASE`, s.table)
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
		case raised != nil && (inserts || s.upserts()) && strings.Contains(text, strings.ReplaceAll(raised[1], "'", "''")):
			return false, nil
		}
	}
	return late, err
}
