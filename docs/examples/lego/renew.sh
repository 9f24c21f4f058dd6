#!/bin/sh
# Orders the certificate at the first run, and later renews it when it is due. The arguments go to lego.
set -eu

# The image has the program at /lego.
PATH=$PATH:/

if ls certificates/*.key >/dev/null 2>&1; then
  exec lego --path . "$@" renew --dynamic --force-cert-domains --no-random-sleep
fi
exec lego --path . "$@" run
