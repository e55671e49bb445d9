package program

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/common/util/rpcutil"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	pulumirpc "github.com/pulumi/pulumi/sdk/v3/proto/go"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"warren/infra/component"
	"warren/internal/release"
)

// ServeLanguage is Pulumi's language plugin for projects with `runtime: warren`, whose program is [Run]. It
// tells Pulumi its port on out, and serves the engine at an address until that or ctx ends.
//
// `runtime: go` can run a compiled program too, but its plugin fails without Go on the PATH: see
// GetRequiredPackages in pulumi-language-go.
func ServeLanguage(ctx context.Context, engine string, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := rpcutil.Healthcheck(ctx, engine, time.Minute, cancel); err != nil {
		return err
	}
	handle, err := rpcutil.ServeWithOptions(rpcutil.ServeOptions{Init: func(server *grpc.Server) error {
		pulumirpc.RegisterLanguageRuntimeServer(server, &language{engine: engine})
		return nil
	}})
	if err != nil {
		return err
	}
	fmt.Fprintln(out, handle.Port)
	select {
	case err := <-handle.Done:
		return err
	case <-ctx.Done():
		return nil
	}
}

type language struct {
	pulumirpc.UnimplementedLanguageRuntimeServer
	engine string
}

func (l *language) Run(_ context.Context, request *pulumirpc.RunRequest) (*pulumirpc.RunResponse, error) {
	if err := os.Chdir(request.Pwd); err != nil {
		return nil, err
	}
	err := Run(Production, func(info *pulumi.RunInfo) {
		info.Organization, info.Project, info.Stack = request.Organization, request.Project, request.Stack
		info.Config, info.ConfigSecretKeys = request.Config, request.ConfigSecretKeys
		info.Parallel, info.DryRun = request.Parallel, request.DryRun
		info.RootDirectory = request.Info.RootDirectory
		info.MonitorAddr, info.EngineAddr = request.MonitorAddress, l.engine
	})
	if err != nil && !errors.Is(err, component.ErrReported) {
		return &pulumirpc.RunResponse{Error: err.Error()}, nil
	}
	return &pulumirpc.RunResponse{Bail: err != nil}, nil
}

// GetRequiredPackages has none to tell: Pulumi installs the Docker plugin when the program asks for it.
func (*language) GetRequiredPackages(
	context.Context, *pulumirpc.GetRequiredPackagesRequest,
) (*pulumirpc.GetRequiredPackagesResponse, error) {
	return &pulumirpc.GetRequiredPackagesResponse{}, nil
}

func (*language) GetPluginInfo(context.Context, *emptypb.Empty) (*pulumirpc.PluginInfo, error) {
	return &pulumirpc.PluginInfo{Version: release.Version}, nil
}
