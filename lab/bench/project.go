package bench

import "warren/internal/project"

// ProjectFolder is the folder with Pulumi.yaml, the working directory or one above it.
func ProjectFolder() (string, error) {
	folder, err := project.Find(".")
	if err != nil {
		return "", &UnavailableError{"the benchmark needs the project's folder: run it in a clone of the project"}
	}
	return folder, nil
}
