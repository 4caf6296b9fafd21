# Configuration of the Bireme cluster on this machine. All settings are described in
# /usr/share/doc/bireme/docs/reference/configuration.md.
# To apply a change, run `systemctl reload bireme`, which checks this file and then restarts Bireme. Pods keep running.
apiVersion: bireme.dev/v1alpha1
kind: UpConfiguration

# Scheduled backups, in /var/lib/bireme/backups. To survive the loss of this machine, set passphraseFile, which adds
# the cluster's keys, and store the backups elsewhere; see docs/operations/backup.md. Remove this section to turn them off.
backup:
  interval: 12h
  retention: 10
