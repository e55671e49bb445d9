# Contains the binaries of the newest Docker version in Debian, in /engine. Only the lab uses this image. It
# never runs the image, but copies the binaries out and runs them with the runc of its own machine.
ARG RELEASE
FROM warren/debian:${RELEASE}

RUN apt-get update -q \
 && mkdir /engine /unpacked \
 && cd /unpacked \
 && apt-get download docker.io docker-cli containerd \
 && for package in *.deb; do dpkg-deb --extract "$package" .; done \
 && for program in docker dockerd docker-proxy containerd containerd-shim-runc-v2; do \
      cp "$(find usr -type f -perm -u+x -name "$program" | head -n 1)" /engine/ || exit 1; \
    done \
 && cd / \
 && rm -rf /unpacked /var/lib/apt/lists/*

CMD ["/engine/dockerd", "--version"]
