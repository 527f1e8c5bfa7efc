package logstore

import (
	"encoding/json"

	"go.etcd.io/bbolt"
)

// LoadPromise decodes the value of SavePromise into promise. It leaves promise unchanged if there is none, or if the store
// is nil.
func (s *Store) LoadPromise(promise any) error {
	if s == nil {
		return nil
	}
	data, err := s.read(bucketNode, keyPromise)
	if err == errNotFound {
		return nil
	}
	if err != nil {
		return err
	}
	return decodeStoredJSON(data, promise)
}

// SavePromise stores, as JSON, what the node has promised while a new cluster chooses its first voters.
func (s *Store) SavePromise(promise any) error {
	if s == nil {
		return nil
	}
	data, err := json.Marshal(promise)
	if err != nil {
		return err
	}
	return s.update("store the bootstrap vote", func(tx *bbolt.Tx) error { return putValue(tx, bucketNode, keyPromise, data) })
}
