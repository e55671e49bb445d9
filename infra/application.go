package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"warren/definitions"
	"warren/internal/project"
	"warren/internal/suggest"
	"warren/topology"
)

const userPasswords = "userPasswords"

// projectFolder returns the project's folder, as Pulumi says. Older versions of its language host do not;
// then it is found from the working directory.
func projectFolder(fromPulumi string) (string, error) {
	if fromPulumi != "" {
		return fromPulumi, nil
	}
	return project.Find(".")
}

// readApplication reads the application's files in the project's folder. The error lists every mistake in
// them.
func readApplication(project string, cluster *topology.Cluster) (*definitions.Application, error) {
	var sources []definitions.Source
	for _, file := range cluster.Application {
		text, err := os.ReadFile(filepath.Join(project, file))
		if err != nil {
			return nil, topology.Problems{{
				Key: "application", Wrong: "names a file that can't be read (" + err.Error() + ")",
				Remedy: "write the path of a file in the project's folder, or [] for none",
			}}
		}
		sources = append(sources, definitions.Source{Name: file, Text: text})
	}
	return definitions.Parse(definitions.Target{
		Series: cluster.Series, Plugins: cluster.Plugins, Reserved: cluster.ManagedUsers(),
	}, sources...)
}

// users returns the logins of the application's users whose passwords the stack has: configured passwords,
// and derived ones for the others.
func (s settings) users(
	cluster *topology.Cluster, secrets topology.Secrets, app *definitions.Application,
) (map[string]topology.UserOutput, error) {
	drawn := app.UsersWithoutHash()
	configured, err := s.userPasswords(drawn)
	if err != nil {
		return nil, err
	}
	users := map[string]topology.UserOutput{}
	for _, name := range drawn {
		password, set := configured[name]
		if !set {
			password = secrets.UserPassword(name)
		}
		users[name] = cluster.UserOutput(name, password, app.VHostOf(name))
	}
	return users, nil
}

// firstUser returns the user whose endpoints are the stack's: of those whose passwords the stack has, and who
// have permissions, the one that the files name first. It is empty if there is none.
func firstUser(cluster *topology.Cluster, app *definitions.Application) string {
	users := slices.DeleteFunc(app.Of(definitions.User), func(user definitions.Item) bool {
		_, hashed := user.PasswordHash()
		return hashed || !slices.ContainsFunc(app.Of(definitions.Permission), func(p definitions.Item) bool {
			return p.Text("user") == user.Name
		})
	})
	if len(users) == 0 {
		return ""
	}
	file := func(user definitions.Item) int { return slices.Index(cluster.Application, user.At.File) }
	return slices.MinFunc(users, func(a, b definitions.Item) int {
		return cmp.Or(cmp.Compare(file(a), file(b)), cmp.Compare(a.At.Line, b.At.Line))
	}).Name
}

// userPasswords reads the passwords that are configured for users. No error shows one.
func (s settings) userPasswords(users []string) (map[string]string, error) {
	const remedy = "set each with `pulumi config set --secret --path 'warren:userPasswords[\"NAME\"]'`"
	var problems topology.Problems
	text, set := s.secret(userPasswords, &problems, remedy)
	if !set {
		return nil, nil
	}
	var passwords map[string]string
	if err := json.Unmarshal([]byte(text), &passwords); err != nil {
		problems.Add(userPasswords, "is no map of users to passwords", remedy)
	}
	for _, name := range slices.Sorted(maps.Keys(passwords)) {
		switch key := fmt.Sprintf("%s.%s", userPasswords, name); {
		case !slices.Contains(users, name):
			problems.Add(key, "is for a user whose password the stack does not generate",
				"name it in the application's users, without a password_hash"+suggest.DidYouMean(name, users))
		case passwords[name] == "":
			problems.Add(key, "is empty", "set it, or remove it to have one generated")
		}
	}
	return passwords, problems.Err()
}
