package render

// What the tests look at, which use package config and so can't be in this package.
var (
	Detections   = detections
	DetectionOf  = detectionOf
	ErlangFloat  = erlangFloat
	HAProxyQuote = haproxyQuote
	PasswordHash = passwordHash
)

// The form of the rendered definitions.
type (
	DefinitionsFile      = bootDefinitions
	PermissionDefinition = permissionDefinition
	VHostDefinition      = vhostDefinition
)
