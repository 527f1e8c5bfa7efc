package connector

import (
	"strings"

	"weir/internal/configkey"
	"weir/topology"
)

// RecordKey declares the key of a record, for an edge or a sink. It reads field:2 and the like, or {field: 2, sep: ','}.
func RecordKey(to *topology.Key, edit keys.EditEffect) keys.Key {
	schema := keys.AnyOf(keys.TextSchema, fieldKeys(to, edit).Schema("field"))
	return keys.NewType(schema, readRecordKey).Bind(to, edit, "The key of a record: field:2, json:user.id, header:NAME or line.")
}

func fieldKeys(key *topology.Key, edit keys.EditEffect) keys.Set {
	return keys.Set{
		"field": keys.Count(topology.FieldMax).Bind(&key.Field, edit, "The number of the field that is the key, counted from 1."),
		"sep":   keys.Separator.Bind(&key.Sep, edit, "The text between two fields (default: blanks)."),
	}
}

func readRecordKey(d *keys.Decoder, n keys.Node, what string) (key topology.Key, err error) {
	if !keys.IsMapping(n) {
		text, err := d.Text(n, what)
		if err != nil {
			return key, err
		}
		if key, err = topology.ParseKey(text); err != nil {
			return key, d.Errorf(n, "%v", err)
		}
		return key, nil
	}
	key.Kind = topology.KeyField
	switch err = d.DecodeMapping(n, what, fieldKeys(&key, keys.ChangesRecordIDs)); {
	case err != nil:
	case strings.Contains(key.Sep, "\n"):
		err = d.Errorf(keys.ValueOf(n, "sep"), "sep must be the text between two fields, as in ','")
	case key.Field == 0:
		err = d.Errorf(n, "key has no field: write {field: 2, sep: ','}")
	}
	return key, err
}
