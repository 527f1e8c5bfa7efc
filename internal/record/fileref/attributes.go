package fileref

import (
	"fmt"
	"hash/crc32"
	"io/fs"
	"time"
)

// HeaderAttributes is the record header that holds the Attributes of a program's output file, whatever its size.
const HeaderAttributes = "weir-attributes"

// attributesFormat has the permission bits, the time in Unix seconds and nanoseconds, and the CRC-32 of the record's body.
// Roles pass headers on to their outputs. With the checksum, the attributes end at any role that replaces the content.
const attributesFormat = "%o %d %d %x"

// Attributes are what a program has given an output file besides its name and content.
type Attributes struct {
	Perm    fs.FileMode // without the setuid, setgid and sticky bits
	ModTime time.Time
}

// EncodeAttributes returns the value of HeaderAttributes for a record with the given body.
func EncodeAttributes(a Attributes, body []byte) string {
	return fmt.Sprintf(attributesFormat, uint32(a.Perm.Perm()), a.ModTime.Unix(), a.ModTime.Nanosecond(), crc32.ChecksumIEEE(body))
}

// AttributesOf returns the attributes of a record. ok is false if it has none for this body.
func AttributesOf(header map[string]string, body []byte) (a Attributes, ok bool) {
	text := header[HeaderAttributes]
	if text == "" {
		return Attributes{}, false
	}
	var perm, checksum uint32
	var seconds, nanoseconds int64
	if _, err := fmt.Sscanf(text, attributesFormat, &perm, &seconds, &nanoseconds, &checksum); err != nil || checksum != crc32.ChecksumIEEE(body) {
		return Attributes{}, false
	}
	return Attributes{fs.FileMode(perm).Perm(), time.Unix(seconds, nanoseconds)}, true
}

// inputPermFormat is the value of HeaderAttributes in a tap's record. Only a program's copy gets those bits, so AttributesOf
// does not accept it.
const inputPermFormat = "input %o"

// EncodeInputPerm returns the value of HeaderAttributes for a tap's file. The mode of an object is 0.
func EncodeInputPerm(mode fs.FileMode) string {
	return fmt.Sprintf(inputPermFormat, uint32(mode.Perm()))
}

// InputAttributesOf returns the attributes for a program's copy of a record. Those that are unknown, as for lines, are zero.
func InputAttributesOf(header map[string]string, body []byte) Attributes {
	if a, isOutput := AttributesOf(header, body); isOutput {
		return a
	}
	var perm uint32
	_, _ = fmt.Sscanf(header[HeaderAttributes], inputPermFormat, &perm)
	modTime, _ := time.Parse(time.RFC3339Nano, header[HeaderModTime])
	return Attributes{fs.FileMode(perm).Perm(), modTime}
}
