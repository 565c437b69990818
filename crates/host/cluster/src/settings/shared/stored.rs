//! Reads and writes the cluster's value of a setting.

use anyhow::Result;
use apiserver::settings::SECRET_NAME;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::Method;
use informers::send_json;
use kube::Client;
use serde_json::{Value, json};

use super::Setting;
use crate::addresses::SETTINGS_PATH;

/// The object that holds a setting, as it was read.
pub(super) struct Stored {
    setting: &'static Setting,
    path: String,
    /// Null if the object does not exist.
    object: Value,
}

impl Stored {
    pub(super) async fn get(setting: &'static Setting, client: &Client) -> Result<Self> {
        let path = if setting.is_file() {
            format!("{SETTINGS_PATH}/secrets/{SECRET_NAME}")
        } else {
            SETTINGS_PATH.to_owned()
        };
        let object = match send_json(client, Method::GET, &path, &Value::Null).await {
            Err(kube::Error::Api(status)) if status.code == 404 && setting.is_file() => Value::Null,
            result => result?,
        };
        Ok(Self { setting, path, object })
    }

    fn annotation(&self) -> String {
        format!("stead.dev/{}", self.setting.flag)
    }

    pub(super) fn value(&self) -> Option<String> {
        if !self.setting.is_file() {
            return self.object["metadata"]["annotations"][self.annotation()].as_str().map(str::to_owned);
        }
        let bytes = BASE64_STANDARD.decode(self.object["data"][self.setting.flag].as_str()?).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Sets or removes the value. Fails if the object has changed since it was read.
    pub(super) async fn set(&self, value: Option<&str>, client: &Client) -> Result<()> {
        let mut body = if self.setting.is_file() {
            json!({"data": {self.setting.flag: value.map(|text| BASE64_STANDARD.encode(text))}})
        } else {
            json!({"metadata": {"annotations": {self.annotation(): value}}})
        };
        if self.object.is_null() {
            body["metadata"]["name"] = SECRET_NAME.into();
            send_json(client, Method::POST, &format!("{SETTINGS_PATH}/secrets"), &body).await?;
        } else {
            body["metadata"]["resourceVersion"] = self.object["metadata"]["resourceVersion"].clone();
            send_json(client, Method::PATCH, &self.path, &body).await?;
        }
        Ok(())
    }
}
