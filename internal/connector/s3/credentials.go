package s3

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"gopkg.in/ini.v1"

	"weir/internal/base/urls"
	"weir/stream"
)

const (
	// keysKept is how long keys without an end are used before they are looked up again, since a file may get new ones. Other keys are
	// renewed that long before their end.
	keysKept = 5 * time.Minute
	// metadataTimeout is how long the metadata service of EC2 may take, which most machines lack. The AWS CLI waits as long.
	metadataTimeout = time.Second
	// roleTimeout is how long a service that the environment names may take to give keys.
	roleTimeout = 10 * time.Second
)

// profile has the settings of a profile in the files config and credentials.
type profile struct {
	name     string
	settings map[string]string
}

func readProfile() (profile, error) {
	p := profile{cmp.Or(os.Getenv("AWS_PROFILE"), "default"), make(map[string]string)}
	home, _ := os.UserHomeDir() // without one there are no such files
	found := false
	for _, file := range [][2]string{{"AWS_CONFIG_FILE", "config"}, {"AWS_SHARED_CREDENTIALS_FILE", "credentials"}} {
		path := cmp.Or(os.Getenv(file[0]), filepath.Join(cmp.Or(home, "/"), ".aws", file[1]))
		text, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) || err != nil && os.Getenv("AWS_ACCESS_KEY_ID") != "" {
			continue
		} else if err != nil {
			return p, err
		}
		all, err := ini.Load(text)
		if err != nil { // its text has the line, which may have a key
			return p, fmt.Errorf("%s has a line that is neither [PROFILE] nor NAME = VALUE", path)
		}
		for _, name := range []string{p.name, "profile " + p.name} {
			if section, err := all.GetSection(name); err == nil {
				found = true
				for _, key := range section.Keys() {
					p.settings[key.Name()] = key.Value()
				}
			}
		}
	}
	if !found && p.name != "default" {
		return p, fmt.Errorf("AWS_PROFILE is %s, and neither the file config nor the file credentials has that profile", p.name)
	}
	return p, nil
}

// setting returns the first of the variables that is set, or else the profile's setting.
func (p profile) setting(key string, variables ...string) string {
	for _, name := range variables {
		if value := os.Getenv(name); value != "" {
			return value
		}
	}
	return p.settings[key]
}

// origin is where keys come from.
type origin int

const (
	fromNowhere origin = iota
	fromVariables
	fromProfile
	fromRole
)

// keyring is a credentials.Provider. The library's chain would hide why a source fails, and ask all sources again for each request.
type keyring struct {
	profile profile

	mu    sync.Mutex
	value credentials.Value
	from  origin
	until time.Time
}

// Retrieve implements credentials.Provider.
func (k *keyring) Retrieve() (credentials.Value, error) { return k.RetrieveWithCredContext(nil) }

// RetrieveWithCredContext implements credentials.Provider.
func (k *keyring) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	_, before := k.last()
	value, from, err := k.find(cc, before)
	if err != nil {
		return value, err
	}
	until := time.Now().Add(keysKept)
	if !value.Expiration.IsZero() {
		until = value.Expiration.Add(-min(keysKept, time.Until(value.Expiration)/2))
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.value, k.from, k.until = value, from, until
	return value, nil
}

// find asks the variables, the profile, and then the role of the pod, the container or the machine. Without any, requests are anonymous.
func (k *keyring) find(cc *credentials.CredContext, before origin) (v credentials.Value, _ origin, err error) {
	wrong := func(format string, args ...any) error { return &stream.ConfigError{Err: fmt.Errorf(format, args...)} }
	has := func(key string) bool { return k.profile.settings[key] != "" }
	switch v, _ = new(credentials.EnvAWS).Retrieve(); { // it has no errors
	case v.AccessKeyID != "" && v.SecretAccessKey != "":
		return v, fromVariables, nil
	case v.AccessKeyID != "" || v.SecretAccessKey != "":
		return v, before, wrong("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set: set both")
	case has("role_arn"):
		return v, before, wrong("profile %s has role_arn, which weir does not read: use a profile with "+
			"credential_process = aws configure export-credentials --profile %[1]s", k.profile.name)
	case has("aws_access_key_id"), has("credential_process"), has("sso_role_name"):
		if v, err = (&credentials.FileAWSCredentials{Profile: k.profile.name}).RetrieveWithCredContext(cc); err != nil && before == fromNowhere {
			err = wrong("profile %s gives no credentials: %w", k.profile.name, err)
		}
		return v, fromProfile, err
	}
	role := &credentials.IAM{Client: &http.Client{Timeout: roleTimeout}}
	named := cmp.Or(os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE"), os.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"),
		os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")) != ""
	nobody := credentials.Value{SignerType: credentials.SignatureAnonymous}
	switch {
	case os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		role.Endpoint = os.Getenv("AWS_ENDPOINT_URL_STS")
	case named:
	case strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true"):
		return nobody, fromNowhere, nil
	default: // no proxy leads to the metadata service
		role.Endpoint = os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT")
		role.Client = &http.Client{Timeout: metadataTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	}
	switch v, err = role.RetrieveWithCredContext(cc); {
	case err == nil:
		return v, fromRole, nil
	case named || before == fromRole:
		return v, before, fmt.Errorf("get the credentials of the role: %w", err)
	}
	return nobody, fromNowhere, nil
}

// IsExpired implements credentials.Provider.
func (k *keyring) IsExpired() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return !time.Now().Before(k.until)
}

// renew has the next request look the keys up again. It reports whether they may be new then.
func (k *keyring) renew() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.until = time.Time{}
	return k.from != fromVariables
}

func (k *keyring) last() (credentials.Value, origin) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.value, k.from
}

func (k *keyring) anonymous() bool {
	_, from := k.last()
	return from == fromNowhere
}

// source says where a user finds the key that may be in a variable.
func (k *keyring) source(variable string) string {
	switch _, from := k.last(); from {
	case fromProfile:
		return strings.ToLower(variable) + " in profile " + k.profile.name
	case fromRole:
		return "the role of this machine"
	}
	return variable
}

// hide returns a text without the secret key and the token.
func (k *keyring) hide(text string) string {
	v, _ := k.last()
	var secrets urls.Secrets
	for _, secret := range []string{v.SessionToken, v.SecretAccessKey} {
		if len(secret) >= 8 { // no store takes a shorter key, and such words are in any text
			secrets = append(secrets, secret)
		}
	}
	return secrets.Hide(text)
}
