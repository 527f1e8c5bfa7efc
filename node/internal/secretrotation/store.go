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
	"weir/internal/cluster/secretfile"
	"weir/stream/mux"
)

const (
	// secretsFileName is the file in the data directory that holds the secrets. It is created by the first rotation, which
	// replaces the secret of a running cluster with a new one. It is not the user's secret file, StoreConfig.File, with
	// which the node is started.
	secretsFileName = "secrets.json"
	// maxSecretNames is how many secrets a node remembers by name. The name of a secret is the public cluster ID that is
	// derived from it. The node can still be started with any of those secrets, and always with its very first one.
	maxSecretNames = 256
)

// StoreConfig configures where a node stores the secrets that it receives.
type StoreConfig struct {
	Given  []byte // the secret that the node was given at startup
	File   string // the file that Given was read from; may be empty
	Dir    string // the data directory, already locked by the caller; may be empty
	First  string // the name of the node's first secret, with which Dir was created
	NoSync bool
}

// Store persists the cluster secrets of a node, so that after a rotation the node can be restarted with an unchanged
// command line. It recognizes earlier secrets by their names (see secretName). A Store is not safe for concurrent use.
type Store struct {
	cfg StoreConfig
	storedSecrets
	startupSecretUnknown bool   // the node has never had cfg.Given before
	lastClusterName      string // the name of the secret that the cluster used when the node last ran
}

// storedSecrets is the content of secrets.json in the data directory.
type storedSecrets struct {
	Secrets [][]byte `json:"secrets"` // one secret, or the old and the new one during a rotation
	Names   []string `json:"names"`   // names of the secrets that the node has had
}

// OpenStore loads the secrets of a node. If the node has had cfg.Given before, that secret may have been replaced since,
// so the secrets in the data directory take precedence. Otherwise the node uses cfg.Given.
func OpenStore(cfg StoreConfig) (*Store, error) {
	s := &Store{cfg: cfg}
	if err := s.load(); err != nil {
		return nil, err
	}
	if s.startupSecretUnknown, s.lastClusterName = !s.hasEverHad(cfg.Given), cfg.First; len(s.Secrets) > 0 {
		s.lastClusterName = secretName(s.Secrets[0])
	}
	if s.startupSecretUnknown || len(s.Secrets) == 0 {
		s.Secrets = [][]byte{cfg.Given}
	}
	// During a rotation the user's secret file holds both the old and the new secret. A node without a data directory has
	// no other copy of the new one.
	if both := secretfile.TryLoad(cfg.File); len(both) == 2 && len(s.Secrets) == 1 && bytes.Equal(both[0], s.Secrets[0]) {
		s.Secrets = both
	}
	return s, nil
}

func (s *Store) load() error {
	if s.cfg.Dir == "" {
		return nil
	}
	b, err := os.ReadFile(filepath.Join(s.cfg.Dir, secretsFileName))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case json.Unmarshal(b, &s.storedSecrets) != nil, len(s.Secrets) == 0,
		slices.ContainsFunc(s.Secrets, func(secret []byte) bool { return len(secret) != secretfile.SecretBytes }):
		return fmt.Errorf("%s is damaged: remove it, and start the node with the cluster's present secret", secretsFileName)
	}
	return nil
}

// IsUnknownSecret reports whether the data directory has never had the given secret. Either the secret is wrong, or
// the node has missed a rotation.
func (s *Store) IsUnknownSecret() bool { return s.startupSecretUnknown }

// LastClusterName returns the name that the cluster had when the node last ran.
func (s *Store) LastClusterName() string { return s.lastClusterName }

// hasEverHad reports whether the node has had secret at some time.
func (s *Store) hasEverHad(secret []byte) bool {
	name := secretName(secret)
	return name == s.cfg.First || slices.Contains(s.Names, name)
}

// save stores secrets in the data directory. It also rewrites the user's secret file, if that is writable and holds a
// secret of this cluster.
func (s *Store) save(secrets [][]byte) error {
	next := storedSecrets{secrets, slices.Clone(s.Names)}
	for _, secret := range slices.Concat(s.Secrets, secrets) {
		if name := secretName(secret); !slices.Contains(next.Names, name) {
			next.Names = append(next.Names, name)
		}
	}
	previousNewest := s.newestSecret()
	if len(s.Secrets) == 2 && len(secrets) == 2 && bytes.Equal(secrets[0], s.Secrets[0]) && !bytes.Equal(previousNewest, secrets[1]) {
		// A second rotation has superseded an unfinished one, whose new secret was never put into use. Forget the name of that
		// secret, because the cluster may still rotate to it later, while this node is down. The user would then start the node
		// with it. If OpenStore knew the name, it would take the secret for an outdated one, and use the stored secrets instead.
		next.Names = slices.DeleteFunc(next.Names, func(name string) bool { return name == secretName(previousNewest) })
	}
	next.Names = next.Names[max(0, len(next.Names)-maxSecretNames):]
	if err := s.writeFile(next); err != nil {
		return fmt.Errorf("store the secret in the data directory: %w", err)
	}
	isKnown := func(secret []byte) bool {
		return s.hasEverHad(secret) || slices.Contains(next.Names, secretName(secret))
	}
	if slices.ContainsFunc(secretfile.TryLoad(s.cfg.File), isKnown) {
		if err := secretfile.Rewrite(s.cfg.File, secrets); err != nil && !errors.Is(err, secretfile.ErrReadOnly) {
			return err
		}
	}
	s.storedSecrets = next
	return nil
}

func (s *Store) writeFile(next storedSecrets) error {
	if s.cfg.Dir == "" {
		return nil
	}
	b, _ := json.Marshal(next) // cannot fail for bytes and strings
	return atomicfile.Replace(filepath.Join(s.cfg.Dir, secretsFileName), b, !s.cfg.NoSync)
}

// isDurable reports whether the node will still have its newest secret after a restart.
func (s *Store) isDurable() bool {
	isNewest := func(secret []byte) bool { return bytes.Equal(secret, s.newestSecret()) }
	return s.cfg.Dir != "" || isNewest(s.cfg.Given) || slices.ContainsFunc(secretfile.TryLoad(s.cfg.File), isNewest)
}

func (s *Store) newestSecret() []byte { return s.Secrets[len(s.Secrets)-1] }

// secretName returns the public name of a secret: the cluster ID that is derived from it.
func secretName(secret []byte) string {
	name, _ := mux.ClusterID(secret) // The derivation (HKDF) fails only if it is asked for more than 8160 bytes.
	return name
}
