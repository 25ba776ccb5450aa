//! `country-restriction`: looks the client's country up in a MaxMind database, and allows or denies it.

mod database;
mod handler;

use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{
    Access, Category, Descriptor, Effect, Entries, Field, FieldError, Meaning, PluginSchema, TrafficEffect,
    typedef,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authorizes)
    .summary("Only some countries may pass.")
    .replaceable()
    .essential("database allow deny")
    .fields(&[("database", Meaning::File)]);

/// The codes of ISO 3166-1, and `XK` for Kosovo, and `ZZ` for an unknown country.
const CODES: &str = "\
    AD AE AF AG AI AL AM AO AQ AR AS AT AU AW AX AZ BA BB BD BE BF BG BH BI BJ BL BM BN BO BQ BR BS BT BV BW \
    BY BZ CA CC CD CF CG CH CI CK CL CM CN CO CR CU CV CW CX CY CZ DE DJ DK DM DO DZ EC EE EG EH ER ES ET FI \
    FJ FK FM FO FR GA GB GD GE GF GG GH GI GL GM GN GP GQ GR GS GT GU GW GY HK HM HN HR HT HU ID IE IL IM IN \
    IO IQ IR IS IT JE JM JO JP KE KG KH KI KM KN KP KR KW KY KZ LA LB LC LI LK LR LS LT LU LV LY MA MC MD ME \
    MF MG MH MK ML MM MN MO MP MQ MR MS MT MU MV MW MX MY MZ NA NC NE NF NG NI NL NO NP NR NU NZ OM PA PE PF \
    PG PH PK PL PM PN PR PS PT PW PY QA RE RO RS RU RW SA SB SC SD SE SG SH SI SJ SK SL SM SN SO SR SS ST SV \
    SX SY SZ TC TD TF TG TH TJ TK TL TM TN TO TR TT TV TW TZ UA UG UM US UY UZ VA VC VE VG VI VN VU WF WS XK \
    YE YT ZA ZM ZW ZZ";

#[derive(Default)]
pub struct CountryRestriction(database::Databases);

impl Plugin for CountryRestriction {
    fn name(&self) -> &'static str {
        "country-restriction"
    }

    fn priority(&self) -> i32 {
        989
    }

    fn schema(&self) -> PluginSchema {
        let countries = || Field::array(Field::string().custom(is_country));
        let database = Field::string().required().access(Access::Requirement)
            .describe("Path of a country or city database in MaxMind's format, on every node. It is read again when it changes.");
        let allow = countries().access(Access::AllowList(Entries::Names))
            .describe("Codes of the allowed countries, such as `DE`. `ZZ` stands for addresses without a country. If null, all are allowed.");
        let deny = countries()
            .access(Access::DenyList(Entries::Names))
            .describe("Codes of the countries to refuse.");
        let header = typedef::header_name()
            .required()
            .default("X-Country")
            .describe("Request header in which the service gets the code.");
        let status = Field::integer()
            .required()
            .default(403)
            .between(400, 599)
            .describe("Status for refused clients.");
        let message = Field::string()
            .required()
            .default("Not available in your country")
            .describe("Error message for refused clients.");
        let fields = vec![
            ("database", database),
            ("allow", allow),
            ("deny", deny),
            ("header_name", header),
            ("status", status),
            ("message", message),
        ];
        PluginSchema::new(self.name(), fields)
            .protocols(typedef::PROTOCOLS)
            .usual_protocols(["http", "https", "tcp", "tls", "grpc", "grpcs"])
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::None, "status message")
            .neutral_to_access("header_name status message")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let options: handler::Options = setup.read(self)?;
        let database = self.0.open(&options.database, setup.background_tasks);
        Ok(Arc::new(handler::CountryCheck::configure(options, database)?))
    }
}

/// A code that no country has, such as `UK`, would deny nobody.
fn is_country(value: &Value) -> Result<(), FieldError> {
    match CODES.split(' ').any(|code| value == code) {
        true => Ok(()),
        false => Err("expected a country code of ISO 3166 in capitals, such as GB".into()),
    }
}
