package definitions

import (
	"crypto/md5"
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

// placeholder is what stands for a password in an address: ${NAME}.
var placeholder = regexp.MustCompile(`\$\{([A-Za-z_][A-Za-z0-9_]*)\}`)

// missingVariablesError says that addresses in the files name variables of the environment that are not set
// or empty.
type missingVariablesError struct {
	// Names are sorted.
	Names []string
}

func (e *missingVariablesError) Error() string {
	return fmt.Sprintf("addresses in the application's files name variables that are not set or empty: %s",
		strings.Join(e.Names, ", "))
}

// ExpandSecrets returns the application with the passwords that its parameters' addresses leave to variables.
// The error is a *missingVariablesError.
func (a *Application) ExpandSecrets(lookup func(string) (string, bool)) (*Application, error) {
	var missing []string
	filled := Application{Items: slices.Clone(a.Items), secrets: map[string]string{}}
	fill := func(s string) string {
		return placeholder.ReplaceAllStringFunc(s, func(match string) string {
			name := placeholder.FindStringSubmatch(match)[1]
			secret, set := lookup(name)
			if !set || secret == "" { // else an address without its password would replace one that works
				missing = append(missing, name)
			}
			escaped := strings.ReplaceAll(url.QueryEscape(secret), "+", "%20")
			filled.secrets[secret], filled.secrets[escaped] = match, match
			return escaped
		})
	}
	for i, item := range filled.Items {
		if item.Kind != Parameter {
			continue
		}
		properties := map[string]any{}
		for key, v := range item.Properties {
			properties[key] = mapText(v, fill)
		}
		filled.Items[i].Properties = properties
	}
	if len(missing) > 0 {
		slices.Sort(missing)
		return nil, &missingVariablesError{slices.Compact(missing)}
	}
	return &filled, nil
}

// Redact puts the placeholders back into a text that may quote what ExpandSecrets has put in, such as
// RabbitMQ's reason for refusing a parameter.
func (a *Application) Redact(text string) string {
	var pairs []string
	for _, secret := range slices.SortedFunc(maps.Keys(a.secrets), func(a, b string) int {
		return len(b) - len(a) // a secret may begin with a shorter one
	}) {
		pairs = append(pairs, secret, a.secrets[secret])
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// mapText applies a function to all text in a value but keys.
func mapText(v any, f func(string) string) any {
	switch v := v.(type) {
	case string:
		return f(v)
	case []any:
		result := make([]any, len(v))
		for i, element := range v {
			result[i] = mapText(element, f)
		}
		return result
	case map[string]any:
		result := map[string]any{}
		for key, inner := range v {
			result[key] = mapText(inner, f)
		}
		return result
	default:
		return v
	}
}

// placeholderStandIn stands for a placeholder, whose braces no address may have.
const placeholderStandIn = "placeholder"

// ParseAddress reads an address in which placeholders may stand for a password, and reports whether it has a
// password that is not left to the environment.
func ParseAddress(address string) (u *url.URL, hasPassword bool, err error) {
	u, err = url.Parse(placeholder.ReplaceAllString(address, placeholderStandIn))
	if err != nil {
		return nil, false, err
	}
	password, set := u.User.Password()
	return u, set && password != placeholderStandIn, nil
}

// hidePassword puts a placeholder for a variable in the place of the password in an address.
func hidePassword(address, variable string) string {
	u, hasPassword, err := ParseAddress(address)
	switch {
	case err != nil && strings.Contains(address, "@"): // whatever it is, it may have a password
		return "amqp://user:${" + variable + "}" + address[strings.LastIndex(address, "@"):]
	case !hasPassword:
		return address
	}
	u.User = url.UserPassword(u.User.Username(), placeholderStandIn)
	return strings.Replace(u.String(), ":"+placeholderStandIn+"@", ":${"+variable+"}@", 1)
}

// WithoutPasswords returns a value with ${variable} in the place of the passwords in its addresses.
func WithoutPasswords(value any, variable string) any {
	return mapText(value, func(s string) string {
		if !strings.HasPrefix(s, "amqp") {
			return s
		}
		return hidePassword(s, variable)
	})
}

// hasPassword reports whether an address in the item has a password that is not left to the environment.
func (i Item) hasPassword() bool {
	return Canonical(WithoutPasswords(i.Properties, "")) != Canonical(i.Properties)
}

// Hashings are the ways in which RabbitMQ hashes passwords, of which the last is broken.
var Hashings = []string{
	topology.PasswordHashing, "rabbit_password_hashing_sha512", "rabbit_password_hashing_md5",
}

// Hash hashes a password as RabbitMQ does, with a random salt.
func Hash(password string) string {
	salt := make([]byte, topology.SaltLength)
	_, _ = rand.Read(salt) // never fails
	return topology.HashPassword(salt, password)
}

// hashingOf returns the one of Hashings that makes hashes of this form: a salt and a digest, in base64. It is
// empty if none does.
func hashingOf(hash string) string {
	decoded, err := base64.StdEncoding.DecodeString(hash)
	i := slices.Index([]int{sha256.Size, sha512.Size, md5.Size}, len(decoded)-topology.SaltLength)
	if err != nil || i < 0 {
		return ""
	}
	return Hashings[i]
}

// Verify reports whether a hash is of a password.
func Verify(hash, hashing, password string) bool {
	decoded, err := base64.StdEncoding.DecodeString(hash)
	if err != nil || len(decoded) <= topology.SaltLength {
		return false
	}
	salt, digest := decoded[:topology.SaltLength], decoded[topology.SaltLength:]
	return subtle.ConstantTimeCompare(digest, sum(hashing, salt, password)) == 1
}

func sum(hashing string, salt []byte, password string) []byte {
	salted := slices.Concat(salt, []byte(password))
	switch hashing {
	case Hashings[1]:
		digest := sha512.Sum512(salted)
		return digest[:]
	case Hashings[2]:
		digest := md5.Sum(salted)
		return digest[:]
	}
	digest := sha256.Sum256(salted)
	return digest[:]
}

// Fingerprint tells one hash of a password from another without being of use to anybody who reads it.
func Fingerprint(hash string) string {
	digest := sha256.Sum256([]byte(hash))
	return hex.EncodeToString(digest[:8])
}
