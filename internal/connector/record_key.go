package connector

import (
	"strings"

	"weir/internal/configkey"
	"weir/topology"
)

// RecordKey declares the pipeline file key that selects the key of a record, for a keyed edge or a sink. It accepts a
// short form such as field:2, or a mapping such as {field: 2, sep: ','}, and stores the result in dst. edit classifies
// what changing the setting means for a pipeline that has already run.
func RecordKey(dst *topology.Key, edit configkey.EditEffect) configkey.Key {
	schema := configkey.AnyOf(configkey.TextSchema, fieldKeys(dst, edit).Schema("field"))
	return configkey.NewType(schema, readRecordKey).Bind(dst, edit, "The key of a record: field:2, json:user.id, header:NAME or line.")
}

// fieldKeys declares the keys of the mapping form.
func fieldKeys(key *topology.Key, edit configkey.EditEffect) configkey.Set {
	return configkey.Set{
		"field": configkey.Count(topology.FieldMax).Bind(&key.Field, edit, "The number of the field that is the key, counted from 1."),
		"sep":   configkey.Separator.Bind(&key.Sep, edit, "The text between two fields (default: blanks)."),
	}
}

func readRecordKey(d *configkey.Decoder, n configkey.Node, keyName string) (key topology.Key, err error) {
	if !configkey.IsMapping(n) {
		text, err := d.Text(n, keyName)
		if err != nil {
			return key, err
		}
		if key, err = topology.ParseKey(text); err != nil {
			return key, d.Errorf(n, "%v", err)
		}
		return key, nil
	}
	key.Kind = topology.KeyField
	switch err = d.DecodeMapping(n, keyName, fieldKeys(&key, configkey.ChangesRecordIDs)); {
	case err != nil:
	case strings.Contains(key.Sep, "\n"):
		err = d.Errorf(configkey.ValueOf(n, "sep"), "sep must be the text between two fields, as in ','")
	case key.Field == 0:
		err = d.Errorf(n, "key has no field: write {field: 2, sep: ','}")
	}
	return key, err
}
