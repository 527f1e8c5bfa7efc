package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/logging"

	"weir/internal/urltemplate"
	"weir/stream"
)

const (
	// keysKept is how long keys without an end are used before they are looked up again, since a file may get new ones. Other keys are
	// renewed that long before their end.
	keysKept = 5 * time.Minute
	// roleTimeout is how long a service may take to give keys.
	roleTimeout = 10 * time.Second
	// nobody stands for the keys of anonymous requests, since the SDK caches no empty keys.
	nobody = "nobody"
)

// loadConfig reads the AWS_* variables and files.
func loadConfig(ctx context.Context, more ...func(*config.LoadOptions) error) (aws.Config, error) {
	if (os.Getenv("AWS_ACCESS_KEY_ID") == "") != (os.Getenv("AWS_SECRET_ACCESS_KEY") == "") { // The SDK would silently use other keys.
		return aws.Config{}, errors.New("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set: set both")
	}
	cfg, err := config.LoadDefaultConfig(ctx, append(more,
		config.WithDefaultRegion("us-east-1"),
		config.WithDefaultsMode(aws.DefaultsModeLegacy), // The mode auto would ask the metadata service now.
		config.WithHTTPClient(awshttp.NewBuildableClient().WithTimeout(roleTimeout)),
		config.WithRetryer(func() aws.Retryer { return aws.NopRetryer{} }),
		config.WithLogger(logging.Nop{}),
	)...)
	if missing, ok := err.(config.SharedConfigProfileNotExistError); ok {
		return cfg, fmt.Errorf("AWS_PROFILE is %s, and neither the file config nor the file credentials has that profile", missing.Profile)
	}
	if errors.Is(err, config.AssumeRoleTokenProviderNotSetError{}) {
		return cfg, fmt.Errorf("profile %s needs an MFA code, which weir cannot ask for: use the keys of aws configure export-credentials", profileName())
	}
	if err != nil {
		return cfg, fmt.Errorf("read the AWS_* variables and files: %w", err)
	}
	return cfg, nil
}

func profileName() string {
	return cmp.Or(os.Getenv("AWS_PROFILE"), os.Getenv("AWS_DEFAULT_PROFILE"), "default")
}

// keyring caches the keys that the SDK finds. Any goroutine may use it.
type keyring struct {
	*aws.CredentialsCache
	last atomic.Pointer[aws.Credentials]
}

func newKeyring() *keyring {
	k := new(keyring)
	k.CredentialsCache = aws.NewCredentialsCache(aws.CredentialsProviderFunc(k.find))
	k.last.Store(&aws.Credentials{Source: nobody})
	return k
}

// find reads the settings again, and asks their source for keys. If they name none and the machine has no role, requests are anonymous.
func (k *keyring) find(ctx context.Context) (keys aws.Credentials, err error) {
	provider, err := loadProvider(ctx)
	if err == nil {
		keys, err = provider.Retrieve(ctx)
	}
	switch {
	case err == nil:
	case k.anonymous() && aws.IsCredentialsProvider(provider, new(ec2rolecreds.Provider)):
		keys = aws.Credentials{AccessKeyID: nobody, SecretAccessKey: nobody, Source: nobody}
	case k.anonymous() && !retry.NewStandard().IsErrorRetryable(err):
		return keys, &stream.ConfigError{Err: keysError{err}}
	default:
		return keys, keysError{err}
	}
	if keys.CanExpire {
		keys.Expires = keys.Expires.Add(-min(keysKept, time.Until(keys.Expires)/2))
	} else {
		keys.CanExpire = true
		keys.Expires = time.Now().Add(keysKept)
	}
	k.last.Store(&keys)
	return keys, nil
}

// loadProvider returns the source of keys. The SDK makes its clients of STS before it knows the general endpoint, so they would ask Amazon
// for the role of another store. A second load corrects them.
func loadProvider(ctx context.Context) (aws.CredentialsProvider, error) {
	first, err := loadConfig(ctx)
	if err != nil {
		return nil, err
	}
	correct := func(o *sts.Options) {
		o.BaseEndpoint = cmp.Or(o.BaseEndpoint, first.BaseEndpoint)
		o.Credentials = withOwnProcess(o.Credentials, first)
	}
	cfg, err := loadConfig(ctx,
		config.WithAssumeRoleCredentialOptions(func(o *stscreds.AssumeRoleOptions) {
			if client, ok := o.Client.(*sts.Client); ok {
				o.Client = sts.New(client.Options(), correct)
			}
		}),
		config.WithWebIdentityRoleCredentialOptions(func(o *stscreds.WebIdentityRoleOptions) { o.Client = sts.NewFromConfig(first, correct) }),
	)
	return withOwnProcess(cfg.Credentials, first), err
}

// withOwnProcess replaces the provider of a credential_process. The SDK's would give it the standard input, which may be the pipeline's.
func withOwnProcess(provider aws.CredentialsProvider, cfg aws.Config) aws.CredentialsProvider {
	for _, source := range cfg.ConfigSources {
		profile, ok := source.(config.SharedConfig)
		if !ok || !aws.IsCredentialsProvider(provider, new(processcreds.Provider)) {
			continue
		}
		for profile.Source != nil {
			profile = *profile.Source
		}
		return processcreds.NewProviderCommand(processcreds.NewCommandBuilderFunc(func(ctx context.Context) (*exec.Cmd, error) {
			cmd := exec.CommandContext(ctx, "sh", "-c", requoted(profile.CredentialProcess))
			cmd.Stderr = os.Stderr
			return cmd, nil
		}))
	}
	return provider
}

// requoted returns a command as its file has it. The SDK drops the first and the last character of a value if both are quotes.
func requoted(command string) string {
	if _, err := os.Stat(command); err != nil && !strings.ContainsAny(command, `"'`) {
		return command // Any quotes were around all its words.
	}
	for _, path := range []string{
		cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), config.DefaultSharedCredentialsFilename()),
		cmp.Or(os.Getenv("AWS_CONFIG_FILE"), config.DefaultSharedConfigFilename()),
	} {
		text, _ := os.ReadFile(path) // The SDK also skips a file that it cannot read.
		for _, quote := range []string{`"`, "'"} {
			if quoted := quote + command + quote; strings.Contains(string(text), quoted) {
				return quoted
			}
		}
	}
	return command
}

// keysError says why there are no keys.
type keysError struct{ cause error }

func (e keysError) Error() string {
	why := strings.ReplaceAll(e.cause.Error(), "failed to refresh cached credentials, ", "")
	if process, ok := errors.AsType[*processcreds.ProviderError](e.cause); ok {
		why = process.Err.Error()
		if strings.HasPrefix(why, "parse failed") { // The rest is the output, which may have a key.
			why = "credential_process does not print them as JSON"
		}
	} else if refused, ok := errors.AsType[smithy.APIError](e.cause); ok {
		why = fmt.Sprintf("%s (%s)", refused.ErrorMessage(), refused.ErrorCode())
	} else if failed, ok := errors.AsType[*url.Error](e.cause); ok {
		why = fmt.Sprintf("%s does not answer: %v", failed.URL, causeOf(failed))
	}
	return fmt.Sprintf("profile %s gives no credentials: %.400s", profileName(), why)
}

// renew has the next request look the keys up again. It reports whether they may be new then.
func (k *keyring) renew() bool {
	k.Invalidate()
	return k.last.Load().Source != config.CredentialsSourceName
}

func (k *keyring) anonymous() bool { return k.last.Load().Source == nobody }

// source says where a user finds the key that may be in a variable.
func (k *keyring) source(variable string) string {
	switch from := k.last.Load().Source; {
	case from == config.CredentialsSourceName, from == nobody:
		return variable
	case strings.HasPrefix(from, "SharedConfigCredentials"):
		return strings.ToLower(variable) + " in profile " + profileName()
	case from == processcreds.ProviderName:
		return "credential_process in profile " + profileName()
	}
	return "the role of this machine or of profile " + profileName()
}

// hide returns a text without the secret key and the token.
func (k *keyring) hide(text string) string {
	keys := k.last.Load()
	var secrets urltemplate.Secrets
	for _, secret := range []string{keys.SessionToken, keys.SecretAccessKey} {
		if len(secret) >= 8 { // no store takes a shorter key, and such words are in any text
			secrets = append(secrets, secret)
		}
	}
	return secrets.Redact(text)
}
