apiVersion: v2
name: hooks
description: A StatefulSet with hook Jobs before and after installation
version: 1.0.0
