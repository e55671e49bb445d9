package project

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// publicParameters lists, in lower case, the query parameters of Pulumi's backends that are known not to be
// secret. Every other parameter is treated as a credential.
var publicParameters = []string{
	// Directories and all buckets.
	"prefix", "create_dir", "dir_file_mode", "metadata", "no_tmp_dir", "anonymous",
	// Amazon S3.
	"region", "endpoint", "profile", "role", "awssdk", "disablessl", "disable_https", "s3forcepathstyle",
	"use_path_style", "hostname_immutable", "dualstack", "fips", "accelerate", "ssetype", "kmskeyid",
	"rate_limiter_capacity", "request_checksum_calculation", "response_checksum_validation",
	// Azure and Google Cloud.
	"storage_account", "domain", "protocol", "cdn", "localemu", "access_id", "private_key_path",
	// PostgreSQL.
	"table", "host", "port", "user", "dbname", "search_path", "sslmode", "sslcert", "sslkey", "sslrootcert",
	"passfile", "connect_timeout", "application_name", "target_session_attrs",
}

// beforeQuery matches a URL, without its scheme, up to the first parameter of its query. It requires a valid
// host and port, because a question mark can also be part of a password.
var beforeQuery = regexp.MustCompile(`^(.*?@)??([\w.-]*|\[[^]]*\])(:\d+)?(/[^?]*)?\?[\w.-]+=`)

// withoutUser matches the URLs in which an "@" belongs to the path: local paths, and paths in a bucket.
var withoutUser = regexp.MustCompile(`^((file|unix)://|(s3|gs|azblob)://[\w.-]+/)`)

// WithoutCredentials returns the URL of a backend or an engine without anything that may be secret, so that
// it can be printed and stored. It returns text that is not a URL unchanged.
func WithoutCredentials(address string) string {
	public, _ := splitCredentials(address)
	return public
}

// splitCredentials splits a URL into a public URL and the parts that may be secret, which have the form
// "USER:PASSWORD@" or "NAME=VALUE". It does not use [url.Parse], which rejects or misreads a URL whose
// password was not escaped.
func splitCredentials(address string) (public string, secrets []string) {
	scheme, rest, isURL := strings.Cut(address, "://")
	if !isURL {
		return address, nil
	}
	public = scheme + "://"
	at := strings.LastIndex(cmp.Or(beforeQuery.FindString(rest), rest), "@")
	if at >= 0 && !withoutUser.MatchString(address) {
		user, _, hasPassword := strings.Cut(rest[:at], ":")
		// With other schemes, the user name can be an access token.
		isAccount := slices.Contains([]string{"postgres", "postgresql", "ssh"}, scheme) &&
			!strings.Contains(user, "?")
		if isAccount {
			public += user + "@"
		}
		if hasPassword || !isAccount {
			secrets = append(secrets, rest[:at+1])
		}
		rest = rest[at+1:]
	}

	location, query, _ := strings.Cut(rest, "?")
	public += location
	separator := "?"
	for parameter := range strings.SplitSeq(query, "&") {
		if isPublicParameter(parameter) {
			public += separator + parameter
			separator = "&"
		} else if parameter != "" {
			secrets = append(secrets, parameter)
		}
	}
	return public, secrets
}

// isPublicParameter reports whether "NAME=VALUE" is known not to be secret. A value such as an endpoint can
// have credentials or parameters of its own.
func isPublicParameter(parameter string) bool {
	name, escaped, _ := strings.Cut(parameter, "=")
	value, err := url.QueryUnescape(escaped)
	return err == nil && slices.Contains(publicParameters, strings.ToLower(name)) &&
		!strings.ContainsAny(value, "@?=")
}

// Redact hides the credentials of a backend URL in Pulumi's output. Pulumi quotes the whole URL when it
// cannot open a backend, and its query when a stack is locked.
func Redact(output, backend string) string {
	_, secrets := splitCredentials(backend)
	if len(secrets) == 0 {
		return output
	}
	// Pulumi can print a secret as it is, quoted, or parsed and encoded again.
	forms := slices.Clone(secrets)
	for _, secret := range secrets {
		quoted := strconv.Quote(secret)
		forms = append(forms, quoted[1:len(quoted)-1])
		if values, err := url.ParseQuery(secret); err == nil {
			forms = append(forms, values.Encode())
		}
	}
	parsed, err := url.Parse(backend)
	if parseErr, ok := errors.AsType[*url.Error](err); ok {
		// The parser quotes the part that it rejects, and the URL up to any "#".
		forms = append(forms, parseErr.Err.Error(), strconv.Quote(parseErr.URL))
	} else if parsed.User != nil {
		forms = append(forms, parsed.User.String()+"@")
	}
	// Replace longer forms first, because they can contain shorter ones.
	slices.SortFunc(forms, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	for _, form := range forms {
		output = strings.ReplaceAll(output, form, "[secret]")
	}
	return output
}

// RedactingWriter applies [Redact] to everything that is written to it. If the backend has credentials, it
// holds back an incomplete line, which may end in the middle of them.
type RedactingWriter struct {
	// To receives the output, and Backend is the URL whose credentials to hide.
	To      io.Writer
	Backend string
	pending bytes.Buffer
}

func (w *RedactingWriter) Write(p []byte) (int, error) {
	if WithoutCredentials(w.Backend) == w.Backend {
		return w.To.Write(p)
	}
	w.pending.Write(p)
	return len(p), w.forward(bytes.LastIndexByte(w.pending.Bytes(), '\n') + 1)
}

// Flush writes the last line if it is incomplete.
func (w *RedactingWriter) Flush() error { return w.forward(w.pending.Len()) }

// forward redacts and writes the first n pending bytes.
func (w *RedactingWriter) forward(n int) error {
	_, err := io.WriteString(w.To, Redact(string(w.pending.Next(n)), w.Backend))
	return err
}
