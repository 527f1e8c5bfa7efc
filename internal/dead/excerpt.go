package dead

import (
	"hash/crc32"
	"strings"

	"go.etcd.io/bbolt"
)

// maxExcerptBytes bounds Letter.Excerpt. That much identifies a line, and keeps a list of 1,000 dead letters small.
const maxExcerptBytes = 200

// Excerpt returns the start of a dead letter's body as valid UTF-8, or "" if it cannot be read. The checksum is not
// verified, since that would read the entire body.
func (s *Store) Excerpt(id string) (excerpt string) {
	_ = s.db.View(func(tx *bbolt.Tx) error { // Get reports what is wrong with the dead letter.
		value := tx.Bucket(bucketRecords).Get([]byte(id))
		c, err := Decode(value[min(len(value), crc32.Size):])
		excerpt = strings.ToValidUTF8(string(c.Body[:min(len(c.Body), maxExcerptBytes)]), "\ufffd")
		return err
	})
	return excerpt
}
