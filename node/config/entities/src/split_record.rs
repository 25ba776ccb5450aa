//! Declares the typed form of an entity in two parts: the fields that usually differ between entities, and the options, which
//! equal entities share. The JSON stays one flat object, and the options are read through `Deref` like any other field.

use serde::{Deserialize, Deserializer};

macro_rules! split_record {
    (
        $(#[$record_attribute:meta])*
        pub struct $record:ident { $($(#[$own_attribute:meta])* pub $own:ident: $own_type:ty,)* }

        $(#[$options_attribute:meta])*
        pub struct $options:ident { $($(#[$attribute:meta])* pub $option:ident: $option_type:ty,)* }
    ) => {
        $(#[$record_attribute])*
        #[derive(Default, serde::Serialize)]
        pub struct $record {
            $($(#[$own_attribute])* pub $own: $own_type,)*
            #[serde(flatten)]
            pub options: std::sync::Arc<$options>,
        }

        $(#[$options_attribute])*
        #[derive(Default, PartialEq, Hash, serde::Serialize)]
        pub struct $options {
            $($(#[$attribute])* pub $option: $option_type,)*
        }

        impl std::ops::Deref for $record {
            type Target = $options;

            #[inline]
            fn deref(&self) -> &$options {
                &self.options
            }
        }

        // Deriving this with `flatten` would first copy all fields into a tree.
        impl<'de> serde::Deserialize<'de> for $record {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                static POOL: $crate::pool::Pool<$options> = $crate::pool::Pool::new();

                #[derive(serde::Deserialize)]
                struct Entity {
                    $($(#[$own_attribute])* $own: $own_type,)*
                    $($(#[$attribute])* $option: $option_type,)*
                }

                let entity = Entity::deserialize(from)?;
                Ok($record {
                    $($own: entity.$own,)*
                    options: POOL.share($options { $($option: entity.$option,)* }),
                })
            }
        }
    };
}

pub(crate) use split_record;

/// Deserializes a list without spare capacity. A growing list starts with room for four elements, and most have one.
pub(crate) fn exact_list<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<String>>, D::Error> {
    let mut list = Option::<Vec<String>>::deserialize(from)?;
    list.iter_mut().for_each(Vec::shrink_to_fit);
    Ok(list)
}
