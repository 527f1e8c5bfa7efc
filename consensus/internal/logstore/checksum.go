package logstore

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"

	"go.etcd.io/bbolt"
)

// A Store keeps a node's Raft data in a bbolt database. bbolt checksums only its two meta pages, so the Store adds its own
// integrity checks. Every value is prefixed with a 4-byte checksum of its key and its contents, which detects corruption.
// In addition, a digest detects missing values. It consists of the number of values and the sum of their checksums, and
// is stored in a bucket of its own, bucketSum. All writes must go through the functions in this file to keep the digest
// correct.

// ErrDamaged means that the store's file is corrupt.
var ErrDamaged = errors.New("the file is damaged")

// putValue writes a value with its checksum, and updates the digest.
func putValue(tx *bbolt.Tx, bucket, key, value []byte) error {
	if err := deleteValue(tx, bucket, key); err != nil {
		return err
	}
	if err := updateDigest(tx, 1, checksum(key, value)); err != nil {
		return err
	}
	return tx.Bucket(bucket).Put(key, prependChecksum(key, value))
}

// deleteValue deletes a value if it exists, and updates the digest.
func deleteValue(tx *bbolt.Tx, bucket, key []byte) error {
	stored := tx.Bucket(bucket).Get(key)
	if len(stored) < 4 { // There is no value, since each one starts with a 4-byte checksum.
		return nil
	}
	if err := updateDigest(tx, -1, -binary.BigEndian.Uint32(stored)); err != nil {
		return err
	}
	return tx.Bucket(bucket).Delete(key)
}

// clearBucket deletes all values in a bucket.
func clearBucket(tx *bbolt.Tx, bucket []byte) error {
	var keys [][]byte
	_ = tx.Bucket(bucket).ForEach(func(k, _ []byte) error { keys = append(keys, k); return nil })
	for _, k := range keys {
		if err := deleteValue(tx, bucket, k); err != nil {
			return err
		}
	}
	return nil
}

// getValue returns a verified value, or errNotFound. The value is valid until tx ends.
func getValue(tx *bbolt.Tx, bucket, key []byte) ([]byte, error) {
	stored := tx.Bucket(bucket).Get(key)
	if stored == nil {
		return nil, errNotFound
	}
	return verifyChecksum(key, stored)
}

func prependChecksum(key, value []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, checksum(key, value)), value...)
}

// verifyChecksum checks a stored value, and returns it without the checksum.
func verifyChecksum(key, stored []byte) ([]byte, error) {
	if len(stored) < 4 || binary.BigEndian.Uint32(stored) != checksum(key, stored[4:]) {
		return nil, fmt.Errorf("%w: a value does not match its checksum", ErrDamaged)
	}
	return stored[4:], nil
}

// checksum returns the CRC-32C of key and value. For values of the sizes that the Store holds, it detects every error of
// 1 to 3 bits (Koopman, "32-Bit Cyclic Redundancy Codes for Internet Applications", 2002).
func checksum(key, value []byte) uint32 {
	table := crc32.MakeTable(crc32.Castagnoli)
	return crc32.Update(crc32.Checksum(key, table), table, value)
}

// storeDigest is the number of values in the store and the sum of their checksums, modulo 2^32.
type storeDigest struct{ count, checksumSum uint32 }

func readDigest(tx *bbolt.Tx) (storeDigest, error) {
	b, err := getValue(tx, bucketSum, keySum)
	if err != nil || len(b) != 8 {
		return storeDigest{}, fmt.Errorf("%w: its sum cannot be read (%v)", ErrDamaged, err)
	}
	return storeDigest{binary.BigEndian.Uint32(b), binary.BigEndian.Uint32(b[4:])}, nil
}

func (d storeDigest) write(tx *bbolt.Tx) error {
	b := binary.BigEndian.AppendUint32(nil, d.count)
	b = binary.BigEndian.AppendUint32(b, d.checksumSum)
	return tx.Bucket(bucketSum).Put(keySum, prependChecksum(keySum, b))
}

func updateDigest(tx *bbolt.Tx, countDelta int32, sumDelta uint32) error {
	d, err := readDigest(tx)
	if err != nil {
		return err
	}
	return storeDigest{d.count + uint32(countDelta), d.checksumSum + sumDelta}.write(tx)
}

// decodeStoredJSON decodes a stored value, and reports invalid JSON as corruption.
func decodeStoredJSON(b []byte, out any) error {
	if err := json.Unmarshal(b, out); err != nil {
		return fmt.Errorf("%w: %v", ErrDamaged, err)
	}
	return nil
}
