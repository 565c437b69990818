Name: shell
Version: 1
Release: 1
Summary: Registers the shell of a Debian root in the RPM database
License: Apache-2.0
BuildArch: noarch
Provides: /bin/sh

%description
%{summary}

%files
