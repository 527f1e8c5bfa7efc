package read

// Before 0.4.0, a file with several JSON documents in a line was cut by its lines, so the stored offsets count its own bytes and not those
// of the converted text. Only their checksums tell that. Such a file is finished as it was begun.

import (
	"context"

	"weir/internal/connector/text"
)

// unsplit returns the settings that leave the documents of a file as they are.
func unsplit(c text.Config) text.Config {
	c.JSON = false
	return c
}

// splits reports whether an Unpacker, which may be nil, converts documents without being asked by the key json.
func splits(c text.Config, u *text.FileDecoder) bool {
	return c.JSON && c.JSONPath == "" && u != nil && u.Converter() != nil
}

// resumeKnown is input.resume, but may return the file opened anew, in the form that the place is of. After an error nothing is open.
func resumeKnown(c text.Config, v *view, path string, in *input, at place) (*input, error) {
	err := in.resume(at, 0)
	if err == nil {
		return in, nil
	}
	in.Close()
	if !splits(c, in.packed) {
		return nil, err
	}
	plain, failed := openFor(unsplit(c), v, path)
	if failed != nil {
		return nil, failed
	}
	if plain.resume(at, 0) != nil {
		plain.Close()
		return nil, err
	}
	plain.unsplit = true
	return plain, nil
}

// readKnown is readPrefix for the text that an entry has, in the form that the entry is of.
func readKnown(ctx context.Context, c text.Config, v *view, path string, e entry) (prefix, error) {
	had, err := readPrefix(ctx, c, v, path, 0, e.size)
	if !had.split || had.is(e) {
		return had, err
	}
	if plain, failed := readPrefix(ctx, unsplit(c), v, path, 0, e.size); plain.is(e) {
		return plain, failed
	}
	return had, err
}
