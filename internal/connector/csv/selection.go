package csv

// This file implements the key "columns" of a CSV tap. Both conversion paths visit a row's fields in the order of the
// file, whereas the user chooses the order of the result. They therefore store each selected field in a selectedMember,
// and joinSelected makes the object at the end of the row.

import (
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/hivepath"
	"weir/internal/base/rawjson"
)

// A selectedMember is one member of the current row's object.
type selectedMember struct {
	name string
	text []byte // a comma, the key and the value; empty if the row omits the member
}

// SelectColumns restricts each row to the named columns, in that order. A name that the file lacks may be one of
// pathColumns. The values of other columns are not validated. Any error is a *RowError without a file name.
func (f *FileFormat) SelectColumns(names []string, pathColumns []hivepath.Column) error {
	if len(f.columns) == 0 { // The file is empty.
		return nil
	}
	var pathNames []string
	var added []hivepath.Column
	for _, c := range pathColumns {
		if !slices.Contains(f.ColumnNames(), c.Name) {
			pathNames, added = append(pathNames, c.Name), append(added, c)
		}
	}
	available, err := f.respellColumns(names, pathNames)
	if err != nil {
		return err
	}
	for position, name := range names {
		member := &selectedMember{name: name}
		switch i := slices.Index(available, name); {
		case i < 0:
			return &RowError{Why: fmt.Sprintf("has no column %q: choose columns from %.300q", name, strings.Join(available, ", "))}
		case slices.Contains(names[:position], name):
			continue
		case i >= len(f.columns):
			c := added[i-len(f.columns)]
			if c.Name != name {
				c.Key = rawjson.CSVField.AppendQuoted(nil, []byte(name))
			}
			member.text = fmt.Appendf(nil, ",%s:%s", c.Key, c.Value)
		default:
			f.columns[i].member = member
		}
		f.selected = append(f.selected, member)
	}
	for i := range f.fastPathColumns {
		f.fastPathColumns[i].column = f.columns[i]
	}
	return nil
}

// joinSelected appends the selected members of the current row, each after a comma.
func (f *FileFormat) joinSelected(dst []byte) []byte {
	for _, member := range f.selected {
		dst = append(dst, member.text...)
	}
	return dst
}
