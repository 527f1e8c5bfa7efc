package secretrotation

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"weir/internal/base/atomicfile"
	"weir/internal/secretfile"
	"weir/stream/mux"
)

const (
	// storeName is the file in a data dir that has the secrets. The first rotation makes it.
	storeName = "secrets.json"
	// namesKept is how many earlier secrets a node may be started with, besides its first.
	namesKept = 256
)

// StoreConfig says where a node keeps the secrets that it learns.
type StoreConfig struct {
	Given  []byte // the secret that the node was started with
	File   string // that Given was read from; "" = none
	Dir    string // the data dir, which the caller has locked; "" = none
	First  string // the name of the secret that Dir was made under
	NoSync bool
}

// Store keeps the secrets of a node over its restarts. Its methods must not be called concurrently.
type Store struct {
	cfg StoreConfig
	stored
	foreign bool
	last    string
}

// stored is the contents of storeName.
type stored struct {
	Secrets [][]byte `json:"secrets"` // one, or during a rotation the old and the new one
	Names   []string `json:"names"`   // of all that the node has had
}

// OpenStore finds the secrets of a node. Those of the data dir count if the node has ever had the given secret.
func OpenStore(cfg StoreConfig) (*Store, error) {
	s := &Store{cfg: cfg}
	if err := s.read(); err != nil {
		return nil, err
	}
	if s.foreign, s.last = !s.had(cfg.Given), cfg.First; len(s.Secrets) > 0 {
		s.last = nameOf(s.Secrets[0])
	}
	if s.foreign || len(s.Secrets) == 0 {
		s.Secrets = [][]byte{cfg.Given}
	}
	if both := secretfile.TryLoad(cfg.File); len(both) == 2 && len(s.Secrets) == 1 && bytes.Equal(both[0], s.Secrets[0]) {
		s.Secrets = both
	}
	return s, nil
}

func (s *Store) read() error {
	if s.cfg.Dir == "" {
		return nil
	}
	b, err := os.ReadFile(filepath.Join(s.cfg.Dir, storeName))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case json.Unmarshal(b, &s.stored) != nil, len(s.Secrets) == 0,
		slices.ContainsFunc(s.Secrets, func(secret []byte) bool { return len(secret) != secretfile.SecretBytes }):
		return fmt.Errorf("%s is damaged: remove it, and start the node with the cluster's present secret", storeName)
	}
	return nil
}

// IsUnknownSecret reports whether the data dir has never had the given secret. That is a wrong one, or the node has missed a rotation.
func (s *Store) IsUnknownSecret() bool { return s.foreign }

// LastClusterName returns the name that the cluster had when the node last ran.
func (s *Store) LastClusterName() string { return s.last }

func (s *Store) had(secret []byte) bool {
	name := nameOf(secret)
	return name == s.cfg.First || slices.Contains(s.Names, name)
}

// keep stores secrets in the data dir, and in the secret file if that is writable and has a secret of this cluster.
func (s *Store) keep(secrets [][]byte) error {
	next := stored{secrets, slices.Clone(s.Names)}
	for _, secret := range slices.Concat(s.Secrets, secrets) {
		if name := nameOf(secret); !slices.Contains(next.Names, name) {
			next.Names = append(next.Names, name)
		}
	}
	replaced := s.newest()
	if len(s.Secrets) == 2 && len(secrets) == 2 && bytes.Equal(secrets[0], s.Secrets[0]) && !bytes.Equal(replaced, secrets[1]) {
		// The cluster has never used it. It may do so later, while this node is down.
		next.Names = slices.DeleteFunc(next.Names, func(name string) bool { return name == nameOf(replaced) })
	}
	next.Names = next.Names[max(0, len(next.Names)-namesKept):]
	if err := s.write(next); err != nil {
		return fmt.Errorf("store the secret in the data dir: %w", err)
	}
	ours := func(secret []byte) bool { return s.had(secret) || slices.Contains(next.Names, nameOf(secret)) }
	if slices.ContainsFunc(secretfile.TryLoad(s.cfg.File), ours) {
		if err := secretfile.Rewrite(s.cfg.File, secrets); err != nil && !errors.Is(err, secretfile.ErrReadOnly) {
			return err
		}
	}
	s.stored = next
	return nil
}

func (s *Store) write(next stored) error {
	if s.cfg.Dir == "" {
		return nil
	}
	b, _ := json.Marshal(next) // it has only bytes and texts
	return atomicfile.Replace(filepath.Join(s.cfg.Dir, storeName), b, !s.cfg.NoSync)
}

// lasts reports whether the node will have its newest secret after a restart.
func (s *Store) lasts() bool {
	newest := func(secret []byte) bool { return bytes.Equal(secret, s.newest()) }
	return s.cfg.Dir != "" || newest(s.cfg.Given) || slices.ContainsFunc(secretfile.TryLoad(s.cfg.File), newest)
}

func (s *Store) newest() []byte { return s.Secrets[len(s.Secrets)-1] }

// nameOf returns the name that a cluster has under a secret.
func nameOf(secret []byte) string {
	name, _ := mux.ClusterID(secret) // HKDF fails only for a key of more than 8160 bytes
	return name
}
