# The next release of an image, which only differs in a label.
ARG IMAGE
FROM ${IMAGE}
LABEL release=next
