package s3

import (
	"cmp"
	"fmt"
	"os"
	"strings"

	"github.com/aws/aws-sdk-go-v2/config"
)

// usesPathStyle reports whether the bucket goes into the path of a request, and not into its host name. customHost is that of
// the configured endpoint, or "" for Amazon's.
func usesPathStyle(customHost string) (bool, error) {
	// The SDK ignores this setting, and also skips a file that it cannot read.
	text, _ := os.ReadFile(cmp.Or(os.Getenv("AWS_CONFIG_FILE"), config.DefaultSharedConfigFilename()))
	switch style := addressingStyleIn(string(text), profileName()); style {
	case "path", "virtual":
		return style == "path", nil
	case "", "auto": // Alibaba Cloud accepts the bucket only as part of the host name.
		return customHost != "" && !strings.HasSuffix(customHost, ".aliyuncs.com"), nil
	default:
		return false, fmt.Errorf("addressing_style in profile %s is %.40q: use path, virtual or auto", profileName(), style)
	}
}

// addressingStyleIn returns a profile's addressing_style from the text of an AWS configuration file, or "". The setting is
// nested: it is on an indented line below "s3 =".
func addressingStyleIn(configText, profile string) (style string) {
	isInProfile, s3Indent := false, -1 // s3Indent is that of the line "s3 =" while its nested lines follow
	for line := range strings.Lines(configText) {
		indent := len(line) - len(strings.TrimLeft(line, " \t"))
		if comment := strings.IndexAny(line, "#;"); comment >= 0 {
			line = line[:comment]
		}
		key, value, _ := strings.Cut(line, "=")
		switch key, value = strings.TrimSpace(key), strings.TrimSpace(value); {
		case key == "":
		case strings.HasPrefix(key, "["):
			section := strings.Join(strings.Fields(strings.Trim(key, "[]")), " ")
			isInProfile, s3Indent = section == "profile "+profile || section == "default" && profile == section, -1
		case s3Indent >= 0 && indent > s3Indent:
			if key == "addressing_style" {
				style = value
			}
		case isInProfile && key == "s3" && value == "":
			s3Indent = indent
		default:
			s3Indent = -1
		}
	}
	return style
}
