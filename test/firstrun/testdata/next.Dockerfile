# Simulates the next release of an image by adding a label.
ARG IMAGE
FROM ${IMAGE}
LABEL release=next
