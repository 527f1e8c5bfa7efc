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

	"weir/internal/expr/urltemplate"
	"weir/stream"
)

const (
	// credentialRefreshInterval is how long credentials without an expiry are cached, since the file that holds them may
	// be updated. Credentials that expire are refreshed this long before their expiry.
	credentialRefreshInterval = 5 * time.Minute
	// credentialFetchTimeout is how long a service such as STS may take to return credentials.
	credentialFetchTimeout = 10 * time.Second
	// anonymousSource marks the placeholder credentials that stand for anonymous access. It goes into the field Source, which
	// normally names the SDK provider that found the credentials. A placeholder is needed because the SDK does not cache empty
	// credentials.
	anonymousSource = "nobody"
)

// loadConfig reads the AWS settings: the AWS_* environment variables and the shared configuration files.
func loadConfig(ctx context.Context, extraOptions ...func(*config.LoadOptions) error) (aws.Config, error) {
	if (os.Getenv("AWS_ACCESS_KEY_ID") == "") != (os.Getenv("AWS_SECRET_ACCESS_KEY") == "") { // The SDK would silently use other credentials.
		return aws.Config{}, errors.New("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set: set both")
	}
	cfg, err := config.LoadDefaultConfig(ctx, append(extraOptions,
		config.WithDefaultRegion("us-east-1"),
		config.WithDefaultsMode(aws.DefaultsModeLegacy), // The mode "auto" would query the instance metadata service here.
		config.WithHTTPClient(awshttp.NewBuildableClient().WithTimeout(credentialFetchTimeout)),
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

// credentialCache provides the AWS credentials of a Client. It caches what the SDK's provider chain finds, reloads it
// periodically, and falls back to anonymous access. It also remembers the source of the credentials, so that errors
// can tell the user what to check. It is safe for concurrent use.
type credentialCache struct {
	*aws.CredentialsCache
	current atomic.Pointer[aws.Credentials] // last credentials that were resolved; anonymous until then
}

func newCredentialCache() *credentialCache {
	c := new(credentialCache)
	c.CredentialsCache = aws.NewCredentialsCache(aws.CredentialsProviderFunc(c.resolve))
	c.current.Store(&aws.Credentials{Source: anonymousSource})
	return c
}

// resolve reloads the settings, and retrieves credentials from the provider that they select. If they select none and
// the machine has no instance role, it returns the anonymous placeholder.
func (c *credentialCache) resolve(ctx context.Context) (creds aws.Credentials, err error) {
	provider, err := loadProvider(ctx)
	if err == nil {
		creds, err = provider.Retrieve(ctx)
	}
	switch {
	case err == nil:
	// The SDK falls back to the EC2 instance role if the settings name no credentials. That has failed too, and there never
	// were any credentials, so use anonymous access.
	case c.isAnonymous() && aws.IsCredentialsProvider(provider, new(ec2rolecreds.Provider)):
		creds = aws.Credentials{AccessKeyID: anonymousSource, SecretAccessKey: anonymousSource, Source: anonymousSource}
	// No credentials were ever found, and retrying will not help, so the settings are wrong.
	case c.isAnonymous() && !retry.NewStandard().IsErrorRetryable(err):
		return creds, &stream.ConfigError{Err: credentialsError{err}}
	default:
		return creds, credentialsError{err}
	}
	// The cache calls resolve again when Expires has passed. Make that time earlier, by at most half of the remaining
	// lifetime, so that credentials are replaced while they are still valid. Those that never expire get an expiry too.
	if creds.CanExpire {
		creds.Expires = creds.Expires.Add(-min(credentialRefreshInterval, time.Until(creds.Expires)/2))
	} else {
		creds.CanExpire = true
		creds.Expires = time.Now().Add(credentialRefreshInterval)
	}
	c.current.Store(&creds)
	return creds, nil
}

// loadProvider returns the credentials provider that the settings select.
//
// To assume an IAM role, the SDK calls the Security Token Service (STS). It creates its STS clients before it has read a
// custom endpoint such as AWS_ENDPOINT_URL. Those clients would thus contact Amazon, even if the role belongs to another
// S3-compatible service. loadProvider therefore loads the settings once to learn the endpoint, and a second time with
// options that give that endpoint to the STS clients.
func loadProvider(ctx context.Context) (aws.CredentialsProvider, error) {
	baseConfig, err := loadConfig(ctx)
	if err != nil {
		return nil, err
	}
	fixSTSOptions := func(o *sts.Options) {
		o.BaseEndpoint = cmp.Or(o.BaseEndpoint, baseConfig.BaseEndpoint)
		o.Credentials = withoutProcessStdin(o.Credentials, baseConfig)
	}
	cfg, err := loadConfig(ctx,
		config.WithAssumeRoleCredentialOptions(func(o *stscreds.AssumeRoleOptions) {
			if client, ok := o.Client.(*sts.Client); ok {
				o.Client = sts.New(client.Options(), fixSTSOptions)
			}
		}),
		config.WithWebIdentityRoleCredentialOptions(func(o *stscreds.WebIdentityRoleOptions) { o.Client = sts.NewFromConfig(baseConfig, fixSTSOptions) }),
	)
	return withoutProcessStdin(cfg.Credentials, baseConfig), err
}

// withoutProcessStdin replaces a credential_process provider with one whose command has no standard input. With the SDK's
// provider, the command inherits weir's standard input, and could consume the input of the pipeline. Other providers are
// returned unchanged.
func withoutProcessStdin(provider aws.CredentialsProvider, cfg aws.Config) aws.CredentialsProvider {
	for _, source := range cfg.ConfigSources {
		profile, ok := source.(config.SharedConfig)
		if !ok || !aws.IsCredentialsProvider(provider, new(processcreds.Provider)) {
			continue
		}
		// Follow the chain of source_profile settings to the profile that has the command.
		for profile.Source != nil {
			profile = *profile.Source
		}
		return processcreds.NewProviderCommand(processcreds.NewCommandBuilderFunc(func(ctx context.Context) (*exec.Cmd, error) {
			cmd := exec.CommandContext(ctx, "sh", "-c", restoreQuotes(profile.CredentialProcess))
			cmd.Stderr = os.Stderr
			return cmd, nil
		}))
	}
	return provider
}

// restoreQuotes returns a credential_process command as it is written in its file. The SDK strips the first and last
// character of a value if both are quotes, which breaks a command such as "my program" "an argument".
func restoreQuotes(command string) string {
	// Lost quotes matter only if the command still contains other quotes, or is the path of a program, which may contain
	// spaces. Otherwise any quotes enclosed the entire command line, and the SDK was right to strip them.
	if _, err := os.Stat(command); err != nil && !strings.ContainsAny(command, `"'`) {
		return command
	}
	// Look in the files to see whether the command was quoted.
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

// credentialsError reports why no credentials could be obtained.
type credentialsError struct{ cause error }

func (e credentialsError) Error() string {
	reason := strings.ReplaceAll(e.cause.Error(), "failed to refresh cached credentials, ", "")
	if process, ok := errors.AsType[*processcreds.ProviderError](e.cause); ok {
		reason = process.Err.Error()
		if strings.HasPrefix(reason, "parse failed") { // The rest of the message is the program's output, which may contain a secret.
			reason = "credential_process does not print them as JSON"
		}
	} else if apiErr, ok := errors.AsType[smithy.APIError](e.cause); ok {
		reason = fmt.Sprintf("%s (%s)", apiErr.ErrorMessage(), apiErr.ErrorCode())
	} else if urlErr, ok := errors.AsType[*url.Error](e.cause); ok {
		reason = fmt.Sprintf("%s does not respond: %v", urlErr.URL, rootCause(urlErr))
	}
	return fmt.Sprintf("profile %s gives no credentials: %.400s", profileName(), reason)
}

// invalidateForRetry makes the next request resolve the credentials again. It reports whether that can yield different
// ones, which is not the case if they come from environment variables.
func (c *credentialCache) invalidateForRetry() bool {
	c.Invalidate()
	return c.current.Load().Source != config.CredentialsSourceName // CredentialsSourceName is the SDK's name for the environment variables
}

func (c *credentialCache) isAnonymous() bool { return c.current.Load().Source == anonymousSource }

// describeSource returns, for an error message, the place from which the current credentials came. variable names the
// credential that the server has rejected by its environment variable, such as AWS_ACCESS_KEY_ID.
func (c *credentialCache) describeSource(variable string) string {
	switch source := c.current.Load().Source; {
	case source == config.CredentialsSourceName, source == anonymousSource:
		return variable
	case strings.HasPrefix(source, "SharedConfigCredentials"):
		return strings.ToLower(variable) + " in profile " + profileName()
	case source == processcreds.ProviderName:
		return "credential_process in profile " + profileName()
	}
	return "the role of this machine or of profile " + profileName()
}

// redact removes the secret key and the session token from text.
func (c *credentialCache) redact(text string) string {
	creds := c.current.Load()
	var secrets urltemplate.Secrets
	for _, secret := range []string{creds.SessionToken, creds.SecretAccessKey} {
		if len(secret) >= 8 { // no S3 server accepts a shorter key, and a short string could match ordinary text
			secrets = append(secrets, secret)
		}
	}
	return secrets.Redact(text)
}
