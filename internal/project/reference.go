package project

import (
	"fmt"
	"regexp"
)

// stackReference matches the forms in which Pulumi accepts the name of a stack. It excludes parts such as
// "..", because a directory is named after the stack.
var stackReference = regexp.MustCompile(`^([\w-][\w.-]*/){0,2}[\w-][\w.-]*$`)

// CheckReference returns an error unless reference is the short or qualified name of a stack.
func CheckReference(reference string) error {
	if !stackReference.MatchString(reference) {
		return fmt.Errorf("%q is not a valid stack name: use STACK, ORGANIZATION/STACK or "+
			"ORGANIZATION/PROJECT/STACK, with only letters, digits, hyphens, underscores and periods", reference)
	}
	return nil
}
