//! Evaluates alerts and delivers their notifications.
