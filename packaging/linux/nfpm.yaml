# The Debian and the RPM package. `packaging/build` sets the variables, and runs nfpm in a folder with these files.
name: quorate
arch: ${ARCH}
# nfpm writes 0.1.0-rc.1 as 0.1.0~rc.1, which dpkg and rpm sort before 0.1.0.
version: ${VERSION}
section: database
priority: optional
maintainer: The Quorate project <quorate@localhost>
license: Apache-2.0
description: |
  distributed, strongly consistent key-value store
  Quorate stores the data that a distributed system cannot lose: configuration,
  service discovery, locks, leader election. It is a drop-in for etcd 3.7.

  The package can be installed next to etcd. To run programs that start etcd,
  etcdctl or etcdutl with Quorate, put /usr/lib/quorate first in their PATH.

contents:
  - { src: quorate, dst: /usr/bin/quorate }
  - { dst: /usr/lib/quorate, type: dir }
  - { src: ../../bin/quorate, dst: /usr/lib/quorate/etcd, type: symlink }
  - { src: ../../bin/quorate, dst: /usr/lib/quorate/etcdctl, type: symlink }
  - { src: ../../bin/quorate, dst: /usr/lib/quorate/etcdutl, type: symlink }
  - { src: "*.service", dst: /usr/lib/systemd/system/ }
  - { src: quorate.default, dst: /etc/default/quorate, type: config|noreplace }
  # It may get a password.
  - { src: quorate-backup.default, dst: /etc/default/quorate-backup, type: config|noreplace, file_info: { mode: 0600 } }
  - { src: share/man/man1/*, dst: /usr/share/man/man1/ }
  - { src: share/bash-completion/completions/*, dst: /usr/share/bash-completion/completions/ }
  - { src: share/fish/vendor_completions.d/*, dst: /usr/share/fish/vendor_completions.d/ }
  - { src: share/zsh/site-functions/*, dst: /usr/share/zsh/vendor-completions/, packager: deb }
  - { src: share/zsh/site-functions/*, dst: /usr/share/zsh/site-functions/, packager: rpm }
  - { src: doc, dst: /usr/share/doc/quorate, type: tree }
  # Minimal systems keep only these files of the documents.
  - { src: copyright, dst: /usr/share/doc/quorate/copyright, packager: deb }
  - { src: copyright, dst: /usr/share/licenses/quorate/copyright, type: license, packager: rpm }

scripts: { postinstall: postinst, preremove: prerm, postremove: postrm }

overrides:
  deb: { depends: [passwd] }
  rpm: { depends: [/usr/sbin/useradd] }

rpm:
  # The default is the name of the building machine.
  buildhost: localhost
