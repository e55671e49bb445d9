package definitions

import (
	"crypto/md5"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"warren/topology"
)

// placeholder matches ${NAME}, which takes the place of a password in a URI.
var placeholder = regexp.MustCompile(`\$\{([A-Za-z_][A-Za-z0-9_]*)\}`)

// missingVariablesError reports that URIs in the definitions files refer to environment variables that are
// unset or empty.
type missingVariablesError struct {
	// Names contains the names of the variables, in sorted order.
	Names []string
}

func (e *missingVariablesError) Error() string {
	return fmt.Sprintf("URIs in the definitions files refer to environment variables that are not set or "+
		"empty: %s",
		strings.Join(e.Names, ", "))
}

// ExpandSecrets returns a copy of the application in which the placeholders in runtime parameters, such as
// shovels, are replaced with the URL-escaped values that lookup returns. It returns a
// *missingVariablesError if a variable is unset or empty.
func (a *Application) ExpandSecrets(lookup func(string) (string, bool)) (*Application, error) {
	var missing []string
	expanded := Application{Items: slices.Clone(a.Items), secrets: map[string]string{}}
	expand := func(s string) string {
		return placeholder.ReplaceAllStringFunc(s, func(match string) string {
			name := placeholder.FindStringSubmatch(match)[1]
			secret, set := lookup(name)
			// An empty value is an error, because a URI without a password would replace a working URI.
			if !set || secret == "" {
				missing = append(missing, name)
			}
			escaped := strings.ReplaceAll(url.QueryEscape(secret), "+", "%20")
			expanded.secrets[secret] = match
			expanded.secrets[escaped] = match
			return escaped
		})
	}
	for i, item := range expanded.Items {
		if item.Kind != Parameter {
			continue
		}
		properties := map[string]any{}
		for key, v := range item.Properties {
			properties[key] = mapScalars(v, expand)
		}
		expanded.Items[i].Properties = properties
	}
	if len(missing) > 0 {
		slices.Sort(missing)
		return nil, &missingVariablesError{slices.Compact(missing)}
	}
	return &expanded, nil
}

// Redact restores the placeholder of each secret that occurs in text. It knows the secrets only if a is the
// result of ExpandSecrets. Use it on any text that may quote a secret, such as RabbitMQ's reason for
// rejecting a parameter.
func (a *Application) Redact(text string) string {
	// Longer secrets are replaced first, because a shorter secret may be a prefix of a longer one.
	longestFirst := func(a, b string) int { return len(b) - len(a) }
	var pairs []string
	for _, secret := range slices.SortedFunc(maps.Keys(a.secrets), longestFirst) {
		pairs = append(pairs, secret, a.secrets[secret])
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// mapScalars returns a deep copy of v in which f has been applied to every scalar of type T, except for map
// keys.
func mapScalars[T any](v any, f func(T) T) any {
	switch v := v.(type) {
	case []any:
		result := make([]any, len(v))
		for i, element := range v {
			result[i] = mapScalars(element, f)
		}
		return result
	case map[string]any:
		result := map[string]any{}
		for key, inner := range v {
			result[key] = mapScalars(inner, f)
		}
		return result
	case T:
		return f(v)
	default:
		return v
	}
}

// placeholderStandIn temporarily replaces a placeholder, because braces are not valid in a URI.
const placeholderStandIn = "placeholder"

// ParseURI parses a URI that may contain placeholders, and reports whether it contains a literal password.
func ParseURI(address string) (u *url.URL, hasPassword bool, err error) {
	u, err = url.Parse(placeholder.ReplaceAllString(address, placeholderStandIn))
	if err != nil {
		return nil, false, err
	}
	password, set := u.User.Password()
	return u, set && password != placeholderStandIn, nil
}

// hidePassword replaces the password in a URI with a placeholder for the given variable.
func hidePassword(address, variable string) string {
	u, hasPassword, err := ParseURI(address)
	switch {
	case err != nil && strings.Contains(address, "@"): // Even an invalid URI may contain a password.
		return "amqp://user:${" + variable + "}" + address[strings.LastIndex(address, "@"):]
	case !hasPassword:
		return address
	}
	u.User = url.UserPassword(u.User.Username(), placeholderStandIn)
	return strings.Replace(u.String(), ":"+placeholderStandIn+"@", ":${"+variable+"}@", 1)
}

// WithoutPasswords returns a copy of value in which the passwords in URIs are replaced with ${variable}.
func WithoutPasswords(value any, variable string) any {
	return mapScalars(value, func(s string) string {
		if !strings.HasPrefix(s, "amqp") {
			return s
		}
		return hidePassword(s, variable)
	})
}

// hasPassword reports whether any URI in the item contains a literal password.
func (i Item) hasPassword() bool {
	return Canonical(WithoutPasswords(i.Properties, "")) != Canonical(i.Properties)
}

// HashingAlgorithms lists RabbitMQ's password hashing algorithms: SHA-256, SHA-512, MD5, which is
// insecure, and PBKDF2. detectAlgorithm and saltedDigest depend on this order.
var HashingAlgorithms = []string{
	topology.PasswordHashing, "rabbit_password_hashing_sha512", "rabbit_password_hashing_md5", pbkdf2Hashing,
}

// These are the name and the parameters of the algorithm that RabbitMQ 4.4 has added.
const (
	pbkdf2Hashing    = "rabbit_password_hashing_pbkdf2_sha256"
	pbkdf2Iterations = 600_000
	pbkdf2SaltLength = 16
)

// cannotVerify reports whether the target lacks the algorithm of a hash. RabbitMQ would accept the user, and
// then fail at each login.
func (t Target) cannotVerify(hash string) bool {
	return detectAlgorithm(hash) == pbkdf2Hashing && t.Series != (topology.Series{}) && !t.Series.HasPBKDF2()
}

// saltLength returns the number of bytes of salt at the start of a hash.
func saltLength(algorithm string) int {
	if algorithm == pbkdf2Hashing {
		return pbkdf2SaltLength
	}
	return topology.SaltLength
}

// HashPassword hashes a password as RabbitMQ does, with a random salt.
func HashPassword(password string) string {
	salt := make([]byte, topology.SaltLength)
	_, _ = rand.Read(salt) // rand.Read never fails.
	return topology.HashPassword(salt, password)
}

// detectAlgorithm infers the hashing algorithm from the length of a hash, which is a salt followed by a
// digest, encoded in base64. It returns "" if no algorithm matches.
func detectAlgorithm(hash string) string {
	decoded, err := base64.StdEncoding.DecodeString(hash)
	if err != nil {
		return ""
	}
	for i, digestLength := range []int{sha256.Size, sha512.Size, md5.Size, sha256.Size} {
		if algorithm := HashingAlgorithms[i]; len(decoded) == saltLength(algorithm)+digestLength {
			return algorithm
		}
	}
	return ""
}

// VerifyPassword reports whether a hash matches a password.
func VerifyPassword(hash, algorithm, password string) bool {
	decoded, err := base64.StdEncoding.DecodeString(hash)
	if err != nil || len(decoded) <= saltLength(algorithm) {
		return false
	}
	salt := decoded[:saltLength(algorithm)]
	digest := decoded[len(salt):]
	return subtle.ConstantTimeCompare(digest, saltedDigest(algorithm, salt, password)) == 1
}

// saltedDigest returns the digest of the salt followed by the password. It uses SHA-256 if the algorithm
// is unknown.
func saltedDigest(algorithm string, salt []byte, password string) []byte {
	salted := slices.Concat(salt, []byte(password))
	switch algorithm {
	case HashingAlgorithms[1]:
		digest := sha512.Sum512(salted)
		return digest[:]
	case HashingAlgorithms[2]:
		digest := md5.Sum(salted)
		return digest[:]
	case pbkdf2Hashing:
		digest, _ := pbkdf2.Key(sha256.New, password, salt, pbkdf2Iterations, sha256.Size) // The lengths are valid.
		return digest
	}
	digest := sha256.Sum256(salted)
	return digest[:]
}

// Fingerprint returns a short digest that distinguishes password hashes without revealing them.
func Fingerprint(hash string) string {
	digest := sha256.Sum256([]byte(hash))
	return hex.EncodeToString(digest[:8])
}
