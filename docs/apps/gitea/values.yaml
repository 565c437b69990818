# The version of Gitea.
version: 1.25.4
# The database's password. Set it when you install the chart.
password: ""
