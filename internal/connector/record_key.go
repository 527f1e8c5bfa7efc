package connector

import (
	"strings"

	"weir/internal/configkey"
	"weir/topology"
)

// RecordKey declares the setting of the pipeline file that selects a record's key, for a keyed edge or a sink. Package
// configkey calls any such setting a Key, which is unrelated to the key of a record, a topology.Key.
//
// The setting has a short form, such as `field:2` for the second field of a line, and a mapping form, such as
// `{field: 2, sep: ','}`. The result is stored in dst. effect says whether a pipeline that has already run can resume
// after the setting was changed.
func RecordKey(dst *topology.Key, effect configkey.EditEffect) configkey.Key {
	schema := configkey.AnyOf(configkey.TextSchema, mappingSettings(dst, effect).Schema("field"))
	return configkey.NewType(schema, readRecordKey).Bind(dst, effect, "The key of a record: field:2, json:user.id, header:NAME or line.")
}

// mappingSettings declares "field" and "sep", the settings of the mapping form.
func mappingSettings(key *topology.Key, effect configkey.EditEffect) configkey.Set {
	return configkey.Set{
		"field": configkey.Count(topology.FieldMax).Bind(&key.Field, effect, "The number of the field that is the key, counted from 1."),
		"sep":   configkey.Separator.Bind(&key.Sep, effect, "The text between two fields (default: whitespace)."),
	}
}

// readRecordKey parses the YAML node n, which has either form of the setting.
func readRecordKey(d *configkey.Decoder, n configkey.Node, settingName string) (key topology.Key, err error) {
	if !configkey.IsMapping(n) {
		text, err := d.Text(n, settingName)
		if err != nil {
			return key, err
		}
		if key, err = topology.ParseKey(text); err != nil {
			return key, d.Errorf(n, "%v", err)
		}
		return key, nil
	}
	key.Kind = topology.KeyField
	// DecodeMapping only parses the settings, so the effect that is passed here is not used.
	switch err = d.DecodeMapping(n, settingName, mappingSettings(&key, configkey.ChangesRecordIDs)); {
	case err != nil:
	case strings.Contains(key.Sep, "\n"):
		err = d.Errorf(configkey.ValueOf(n, "sep"), "sep must be the text between two fields, as in ','")
	case key.Field == 0:
		err = d.Errorf(n, "key has no field: write {field: 2, sep: ','}")
	}
	return key, err
}
